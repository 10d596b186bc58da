//go:build full

package manual_test

import (
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/child"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// patience bounds each wait for a program. It is long because the machine may be busy.
const patience = 2 * time.Minute

// A program is made of the Go blocks of a page that declare package main.
//
// A block without a file name is a program by itself. It must succeed and, if a text block comes next, print exactly that.
// The blocks of a page that begin with a comment such as "// main.go" form one program, which the page's console blocks run.
type program struct {
	name    string
	files   map[string]string
	prints  string
	console string
}

var (
	fencedBlock = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")
	mainPackage = regexp.MustCompile(`(?m)\A(?:// (\w+\.go)\n)?(?://.*\n|\n)*package main$`)
	topLevel    = regexp.MustCompile(`\A(?://.*\n)*(?:func|type|var|const) `)
)

func programsOf(page, text string) (programs []program) {
	page = strings.NewReplacer("/", "-", ".md", "").Replace(page)
	joint := program{name: page, files: make(map[string]string)}
	blocks := fencedBlock.FindAllStringSubmatch(text, -1)
	for i, block := range blocks {
		language, code := block[1], block[2]
		switch head := mainPackage.FindStringSubmatch(code); {
		case language == "console":
			joint.console += code + "\n"
		case language != "go" || head == nil:
		case head[1] != "":
			joint.files[head[1]] = code
		default:
			single := program{name: fmt.Sprint(page, "-", i), files: map[string]string{"main.go": code}}
			if i+1 < len(blocks) && blocks[i+1][1] == "text" {
				single.prints = blocks[i+1][2]
			}
			programs = append(programs, single)
		}
	}
	if len(joint.files) > 0 {
		programs = append(programs, joint)
	}
	return programs
}

// snippetPages has, for each file in testdata, the pages whose Go blocks are compiled with that file.
var snippetPages = map[string][]string{
	"guide": {
		"guide", "calls", "derived", "expiry", "keys", "loaders", "messages", "mirrors", "observability", "operations",
		"postgres", "reads", "removing", "secrets", "servers", "values", "writes",
	},
	"adopting": {"adopting", "drop-in", "modes"},
}

// compiledElsewhere matches the blocks of those pages that need other declarations. Package aftercommit in
// test/services runs the blocks for GORM, and source/postgres the installation of the triggers.
var compiledElsewhere = regexp.MustCompile(`func (inORM|moveTeam)\(|postgres\.Install\(`)

// snippetSource appends the Go blocks of some pages to their file in testdata, which declares the names that they use.
// A block consists of either declarations or statements, and may begin with imports. Statements that set config are
// added to the file's variable settings, for its tests to run. Other statements are only compiled.
func snippetSource(t *testing.T, name string) string {
	t.Helper()
	parts := []string{read(t, "test/integration/manual/testdata/"+name+".go")}
	for _, page := range snippetPages[name] {
		for _, code := range matches("(?s)```go\n(.*?)```", read(t, "docs/"+page+".md")) {
			switch {
			case page == "guide" && isTest(code): // TestGuideAlone runs it
			case compiledElsewhere.MatchString(code):
			case strings.HasPrefix(code, "import ("):
				imports, declarations, _ := strings.Cut(code, "\n)\n")
				parts[0] = withImports(parts[0], imports+"\n)\n")
				parts = append(parts, declarations)
			case topLevel.MatchString(code):
				parts = append(parts, code)
			case strings.HasPrefix(code, "config."):
				const register = "func init() { settings[%q] = append(settings[%[1]q], func() {\n%s}) }\n"
				parts = append(parts, fmt.Sprintf(register, page, code))
			default:
				parts = append(parts, "func _() {\n"+code+usesOfVariables(t, code)+"}\n")
			}
		}
	}
	return strings.Join(parts, "\n")
}

func isTest(code string) bool { return strings.Contains(code, "\nfunc Test") }

// withImports adds an import declaration to a file of package main.
func withImports(source, imports string) string {
	return strings.Replace(source, "package main\n", "package main\n\n"+imports, 1)
}

// usesOfVariables returns a line "_ = x" for each variable that the statements declare outside nested blocks.
// A page need not use its results, but the compiler rejects an unused variable.
func usesOfVariables(t *testing.T, statements string) (lines string) {
	t.Helper()
	function, err := parser.ParseExpr("func() {\n" + statements + "}")
	if err != nil {
		t.Fatalf("%v in the block\n%s", err, statements)
	}
	for _, statement := range function.(*ast.FuncLit).Body.List {
		assignment, ok := statement.(*ast.AssignStmt)
		if !ok || assignment.Tok != token.DEFINE {
			continue
		}
		for _, variable := range assignment.Lhs {
			if name := nameOf(variable); name != "_" {
				lines += "_ = " + name + "\n"
			}
		}
	}
	return lines
}

// patientOpen is a file of every program. It replaces nearcache.Open, because a busy machine may exceed the default RemoteTimeout.
const patientOpen = `package main

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache"
)

func openPatiently(ctx context.Context, options nearcache.Options) (*nearcache.Client, error) {
	options.RemoteTimeout = max(options.RemoteTimeout, 30*time.Second)
	return nearcache.Open(ctx, options)
}
`

func TestPrograms(t *testing.T) {
	var programs []program
	for _, page := range files(t, ".md") {
		programs = append(programs, programsOf(page, read(t, page))...)
	}
	if len(programs) < 2 {
		t.Fatalf("found %d programs, but the README and testing.md have one each", len(programs))
	}
	programs = append(programs, readmeOpening(t), readmeMessage(t))
	module, commands := newModule(t), []string{}
	for _, p := range programs {
		address := redistest.Start(t, redistest.Config{}).Addr()
		check(t, os.Mkdir(filepath.Join(module, p.name), 0o700))
		check(t, os.WriteFile(filepath.Join(module, p.name, "patient.go"), []byte(patientOpen), 0o600))
		for name, code := range p.files {
			code = strings.NewReplacer("127.0.0.1:6379", address, "localhost:6379", address, "nearcache.Open(", "openPatiently(").Replace(code)
			check(t, os.WriteFile(filepath.Join(module, p.name, name), []byte(code), 0o600))
			if strings.Contains(code, "\nfunc main() {") { // the others are only tests, which their console blocks compile
				commands = append(commands, "./"+p.name)
			}
		}
	}
	binaries := t.TempDir()
	goCommand(t, module, "build", append([]string{"-o", binaries}, commands...)...)

	for _, p := range programs {
		t.Run(p.name, func(t *testing.T) {
			folder, binary := filepath.Join(module, p.name), filepath.Join(binaries, p.name)
			if p.console != "" {
				replay(t, folder, binary, p.console)
				return
			}
			if got := start(t, folder, binary).wait(t); p.prints != "" && got != p.prints {
				t.Errorf("it prints\n%s\nand the page says\n%s", got, p.prints)
			}
		})
	}
}

// newModule returns the folder of an empty module, in a workspace with all modules of the repository.
func newModule(t *testing.T) string {
	t.Helper()
	absolute, err := filepath.Abs(root)
	check(t, err)
	module, workspace := t.TempDir(), read(t, "go.work")
	version, _, _ := strings.Cut(workspace, "\n")
	workspace = regexp.MustCompile(`(?m)^\t\..*$`).ReplaceAllStringFunc(workspace, func(line string) string {
		return fmt.Sprintf("\t%q", filepath.Join(absolute, line[1:]))
	})
	check(t, os.WriteFile(filepath.Join(module, "go.work"), []byte(workspace+"\nuse .\n"), 0o600))
	check(t, os.WriteFile(filepath.Join(module, "go.mod"), []byte("module example.com/manual\n\n"+version+"\n"), 0o600))
	return module
}

// goCommand uses the race detector if this test does, so that it finds the library already compiled.
func goCommand(t *testing.T, folder, verb string, arguments ...string) string {
	t.Helper()
	if info, _ := debug.ReadBuildInfo(); slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		arguments = append([]string{"-race"}, arguments...)
	}
	command := exec.CommandContext(t.Context(), "go", append([]string{verb, "-ldflags=-s -w"}, arguments...)...)
	command.Dir = folder
	command.Env = append(command.Environ(), "GOWORK=")
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("go %s: %v\n%s", verb, err, output)
	}
	return string(output)
}

// replay runs the commands of console blocks. The lines under a command must appear in order, among any others.
func replay(t *testing.T, folder, binary, console string) {
	t.Helper()
	var running *process
	for line := range strings.SplitSeq(strings.TrimSpace(console), "\n") {
		switch command, isCommand := strings.CutPrefix(line, "$ "); {
		case line == "": // between blocks
		case !isCommand:
			running.expect(t, line)
		case command == "go test":
			goCommand(t, folder, "test", "-vet=off", "-c", "-o", binary+".test")
			// With several threads, a synctest bubble can crash the race detector: see package virtualtime.
			running = start(t, folder, binary+".test", "-test.cpu=1")
		default:
			t.Fatalf("the test cannot run %q", command)
		}
	}
}

type process struct {
	*child.Process
	command *exec.Cmd
	log     string
	seen    int // lines of the output that expect has passed
}

func start(t *testing.T, folder, binary string, arguments ...string) *process {
	t.Helper()
	p := &process{command: exec.Command(binary, arguments...), log: filepath.Join(t.TempDir(), "output")}
	p.command.Dir = folder
	var err error
	p.Process, err = child.Start(p.command, p.log)
	check(t, err)
	t.Cleanup(p.Kill)
	return p
}

func (p *process) output(t *testing.T) string {
	t.Helper()
	output, err := os.ReadFile(p.log)
	check(t, err)
	return string(output)
}

// wait returns the output of a process once it has succeeded.
func (p *process) wait(t *testing.T) string {
	t.Helper()
	select {
	case <-p.Exited():
	case <-time.After(patience):
		p.Kill()
	}
	if !p.command.ProcessState.Success() {
		t.Fatalf("%v: %v\n%s", p.command.Args, p.command.ProcessState, p.output(t))
	}
	return p.output(t)
}

// expect waits for a line of output after the last one that it found.
func (p *process) expect(t *testing.T, line string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	find := func() error {
		i := slices.Index(strings.Split(p.output(t), "\n")[p.seen:], line)
		if i < 0 {
			return fmt.Errorf("no line %q", line)
		}
		p.seen += i + 1
		return nil
	}
	if err := p.Await(ctx, find); err != nil && find() != nil { // the line may have come just before the exit
		t.Fatalf("%v: %v\n%s", p.command.Args, err, p.output(t))
	}
}
