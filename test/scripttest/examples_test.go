package scripttest

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

var (
	// unpublished matches an import that a user's module cannot or should not have.
	unpublished = regexp.MustCompile(`^"github.com/go-nearcache/nearcache/(examples|test|bench|(.+/)?internal)[/"]`)

	// notForCopying matches the demonstrations, their data, and the packages that the reference does not show.
	notForCopying = regexp.MustCompile(
		`^(examples/(quickstart|live|data)|test|bench|\..+|(.+/)?(internal|testdata))$`)
)

// A user copies the folder of an example program, or an Example function as the reference shows it.
func TestExamplesCanBeCopied(t *testing.T) {
	repository := os.DirFS("../..")
	var programs, references int
	err := fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && notForCopying.MatchString(name):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go"):
			return nil
		}
		source, err := fs.ReadFile(repository, name)
		if err != nil {
			return err
		}
		var faults []string
		isTest := strings.HasSuffix(name, "_test.go")
		switch {
		case isTest && strings.Contains(string(source), "\nfunc Example"):
			references++
			faults = exampleFaults(parseExample(t, string(source)))
		case !isTest && strings.HasPrefix(name, "examples/"):
			programs++
			faults = importFaults(parseExample(t, string(source)))
		}
		for _, fault := range faults {
			t.Errorf("%s: %s: see test/README.md", name, fault)
		}
		return nil
	})
	if err != nil || programs == 0 || references == 0 {
		t.Errorf("checked %d files of programs and %d of the reference: %v", programs, references, err)
	}
}

func parseExample(t *testing.T, source string) *ast.File {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

func importFaults(file *ast.File) (faults []string) {
	for node := range ast.Preorder(file) {
		if spec, ok := node.(*ast.ImportSpec); ok && unpublished.MatchString(spec.Path.Value) {
			faults = append(faults, "imports "+spec.Path.Value)
		}
	}
	return faults
}

// exampleFaults judges the complete program that the reference makes of each Example function.
func exampleFaults(file *ast.File) (faults []string) {
	if file.Name.Name == "main" { // the reference shows no examples of a command
		return nil
	}
	for _, example := range doc.Examples(file) {
		name := "Example" + example.Name
		if example.Play == nil {
			faults = append(faults, name+" uses a name from another file, or is not in a _test package")
			continue
		}
		for _, fault := range append(importFaults(example.Play), timingFaults(example)...) {
			faults = append(faults, name+" "+fault)
		}
	}
	return faults
}

// timingFaults finds the options that tests like to raise. Only an example that is named after one may set it.
func timingFaults(example *doc.Example) (faults []string) {
	check := func(field ast.Expr) {
		if selector, ok := field.(*ast.SelectorExpr); ok {
			field = selector.Sel
		}
		id, ok := field.(*ast.Ident)
		isTiming := ok && (id.Name == "MaxStaleness" || id.Name == "RemoteTimeout")
		if isTiming && !strings.Contains(strings.ToLower(example.Name), strings.ToLower(id.Name)) {
			faults = append(faults, "changes the default of "+id.Name)
		}
	}
	for node := range ast.Preorder(example.Play) {
		switch node := node.(type) {
		case *ast.KeyValueExpr:
			check(node.Key)
		case *ast.AssignStmt:
			for _, field := range node.Lhs {
				check(field)
			}
		}
	}
	return faults
}

func TestFaultyExamplesAreFound(t *testing.T) {
	const header = `package p_test
import "github.com/go-nearcache/nearcache"
import "github.com/go-nearcache/nearcache/internal/testenv/redistest"
func Test() {}
`
	for source, want := range map[string]string{
		`func Example() { start() }`:                                             "another file",
		`func Example() { start() }; func start() { redistest.Run() }`:           "imports",
		`func Example() { _ = nearcache.Options{RemoteTimeout: 1} }`:             "RemoteTimeout",
		`func Example() { var o nearcache.Options; o.MaxStaleness = 1 }`:         "MaxStaleness",
		`func Example_maxStaleness() { _ = nearcache.Options{MaxStaleness: 1} }`: "",
		`func Example() { _ = nearcache.MaxStaleness(1) }`:                       "",
	} {
		got := strings.Join(exampleFaults(parseExample(t, header+source)), "; ")
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: found %q, want %q", source, got, want)
		}
	}
}
