package readthrough

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

const pipelinePath = "github.com/go-nearcache/nearcache/internal/cache/readthrough"

// Only package flight may call these methods, which change a flight's state or end it.
var driverOnly = []string{
	"miss.Status.Begin", "miss.Status.Set", "miss.Status.Backdate", "miss.Status.End",
	"inflight.Table.Publish", "inflight.Table.PublishAsOf", "inflight.Loads.Claim", "inflight.Loads.Release",
}

// writers has the packages or files that may assign the fields of each type.
var writers = map[string][]string{
	"flight.Flight":   {"flight"},
	"flight.Driver":   {"flight"},
	"fetch.Fetch":     {"fetch"},
	"inflight.Flight": {"fetch"}, // a Fetch embeds it
	"store.Attempt":   {"store"},
	"miss.Status":     {"miss/status.go"},
	"miss.Plan":       {"readthrough", "miss/plan.go"}, // its reader
}

// A rule about a name that does not exist would always hold.
func TestOwnershipRulesNameWhatExists(t *testing.T) {
	t.Parallel()
	packages, imports, _ := listPackages(t)
	known := make(map[string]bool)
	for path, names := range packages {
		known[filepath.Base(path)] = true
		for _, name := range names {
			known[filepath.Base(path)+"/"+filepath.Base(name)] = true
		}
	}
	driver, err := imports.Import(pipelinePath + "/flight")
	testutil.Check(t, err)
	for _, imported := range append(driver.Imports(), driver) {
		p, err := imports.Import(imported.Path()) // completes its scope
		testutil.Check(t, err)
		for _, name := range p.Scope().Names() {
			if named, ok := p.Scope().Lookup(name).Type().(*types.Named); ok && named.Obj().Name() == name {
				known[p.Name()+"."+name] = true
				for method := range named.Methods() {
					known[p.Name()+"."+name+"."+method.Name()] = true
				}
			}
		}
	}
	names := slices.Clone(driverOnly)
	for owner, places := range writers {
		names = append(append(names, owner), places...)
	}
	for _, name := range names {
		if !known[name] {
			t.Errorf("a rule names %s, which does not exist", name)
		}
	}
}

// The compiler keeps a stage from calling its driver. It cannot keep a package from assigning an exported field.
func TestEachFieldOfAFlightHasOneWriter(t *testing.T) {
	t.Parallel()
	packages, imports, files := listPackages(t)
	stateChanges := 0
	for path, names := range packages {
		user := filepath.Base(path)
		syntax, info := checkTypes(t, path, names, imports, files)
		assigned := func(target ast.Expr) {
			for selector, ok := target.(*ast.SelectorExpr); ok; selector, ok = selector.X.(*ast.SelectorExpr) {
				owner := ownerOf(info.Selections[selector])
				file := user + "/" + filepath.Base(files.Position(target.Pos()).Filename)
				places, owned := writers[owner]
				if owned && !slices.Contains(places, user) && !slices.Contains(places, file) {
					t.Errorf("%s assigns a field of %s", files.Position(target.Pos()), owner)
				}
				if _, indirect := info.TypeOf(selector.X).(*types.Pointer); indirect || info.Selections[selector].Indirect() {
					return
				}
			}
		}
		for _, file := range syntax {
			ast.Inspect(file, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.AssignStmt:
					for _, target := range n.Lhs {
						assigned(target)
					}
				case *ast.IncDecStmt:
					assigned(n.X)
				case *ast.SelectorExpr:
					if method := ownerOf(info.Selections[n]) + "." + n.Sel.Name; slices.Contains(driverOnly, method) {
						stateChanges++
						if user != "flight" {
							t.Errorf("%s calls %s: return a step to the driver", files.Position(n.Pos()), method)
						}
					}
				}
				return true
			})
		}
	}
	if stateChanges < len(driverOnly) {
		t.Errorf("the search has found only %d changes of state", stateChanges)
	}
}

// ownerOf returns the type that declares a selected field or method, such as "fetch.Fetch", or "".
func ownerOf(s *types.Selection) string {
	if s == nil {
		return ""
	}
	elem := func(t types.Type) types.Type {
		if p, ok := t.(*types.Pointer); ok {
			t = p.Elem()
		}
		return types.Unalias(t)
	}
	owner := elem(s.Recv())
	for _, embedded := range s.Index()[:len(s.Index())-1] {
		owner = elem(owner.Underlying().(*types.Struct).Field(embedded).Type())
	}
	if named, ok := owner.(*types.Named); ok && named.Obj().Pkg() != nil {
		return named.Obj().Pkg().Name() + "." + named.Obj().Name()
	}
	return ""
}

// listPackages returns the source files of each package of a miss, and an importer of their dependencies.
func listPackages(t *testing.T) (map[string][]string, types.Importer, *token.FileSet) {
	output, err := exec.Command("go", "list", "-export", "-deps", "-json=ImportPath,Export,Dir,GoFiles", ".").Output()
	testutil.Check(t, err)
	packages, compiled := make(map[string][]string), make(map[string]string)
	for decoder := json.NewDecoder(bytes.NewReader(output)); decoder.More(); {
		var p struct {
			ImportPath, Export, Dir string
			GoFiles                 []string
		}
		testutil.Check(t, decoder.Decode(&p))
		compiled[p.ImportPath] = p.Export
		if strings.HasPrefix(p.ImportPath, pipelinePath) {
			packages[p.ImportPath] = lists.Map(p.GoFiles, func(name string) string { return filepath.Join(p.Dir, name) })
		}
	}
	files := token.NewFileSet()
	open := func(path string) (io.ReadCloser, error) { return os.Open(compiled[path]) }
	return packages, importer.ForCompiler(files, "gc", open), files
}

func checkTypes(t *testing.T, path string, names []string, imports types.Importer, files *token.FileSet) ([]*ast.File, *types.Info) {
	syntax := lists.Map(names, func(name string) *ast.File {
		file, err := parser.ParseFile(files, name, nil, parser.SkipObjectResolution)
		testutil.Check(t, err)
		return file
	})
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Selections: map[*ast.SelectorExpr]*types.Selection{}}
	_, err := (&types.Config{Importer: imports}).Check(path, files, syntax, info)
	testutil.Check(t, err)
	return syntax, info
}
