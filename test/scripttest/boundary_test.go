package scripttest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// printed returns the paths that a script prints, without "./".
func printed(t *testing.T, script string, args ...string) []string {
	t.Helper()
	output, err := run(t, "../..", nil, script, args...)
	if err != nil || output == "" {
		t.Fatalf("%s: %v: %q", script, err, output)
	}
	return strings.Fields(strings.ReplaceAll(output, "./", ""))
}

// parseSources parses the non-test files in and below a folder, whatever their build tags.
func parseSources(t *testing.T, folder string) map[string]*ast.File {
	t.Helper()
	files := make(map[string]*ast.File)
	err := filepath.WalkDir(filepath.Join("../..", folder), func(name string, _ fs.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") {
			files[name], err = parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		}
		return err
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("%s has %d files: %v", folder, len(files), err)
	}
	return files
}

// unstableImports returns the internal packages that a file imports from outside both its own folder and the boundary, by their names in the file.
func unstableImports(file *ast.File, own string, boundary []string) map[string]string {
	unstable := make(map[string]string)
	for _, spec := range file.Imports {
		imported, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), "github.com/go-nearcache/nearcache/")
		if !ours || !slices.Contains(strings.Split(imported, "/"), "internal") || strings.HasPrefix(imported, own+"/") || slices.Contains(boundary, imported) {
			continue
		}
		name := filepath.Base(imported)
		if spec.Name != nil {
			name = spec.Name.Name
		}
		unstable[name] = imported
	}
	return unstable
}

func TestPublishedModulesImportOnlyTheBoundary(t *testing.T) {
	t.Parallel()
	boundary := printed(t, "scripts/boundary")
	for _, module := range printed(t, "scripts/modules", "published") {
		if module == "." {
			continue
		}
		for name, file := range parseSources(t, module) {
			for _, imported := range unstableImports(file, module, boundary) {
				t.Errorf("%s imports %s, which may change in any release of the root: use a package of scripts/boundary", name, imported)
			}
		}
	}
}

// A type of another internal package in the boundary's API could change without scripts/api noticing.
func TestBoundaryNamesNoUnstableType(t *testing.T) {
	t.Parallel()
	boundary := printed(t, "scripts/boundary")
	for _, folder := range boundary {
		for name, file := range parseSources(t, folder) {
			unstable := unstableImports(file, "", boundary)
			ast.FileExports(file)
			ast.Inspect(file, func(node ast.Node) bool {
				if selector, ok := node.(*ast.SelectorExpr); ok {
					if pkg, ok := selector.X.(*ast.Ident); ok && unstable[pkg.Name] != "" {
						t.Errorf("the API of %s names %s.%s: wrap it in an unexported field", name, pkg.Name, selector.Sel.Name)
					}
				}
				_, isBody := node.(*ast.BlockStmt)
				return !isBody
			})
		}
	}
}
