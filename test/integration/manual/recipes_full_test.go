//go:build full

package manual_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestRecipes runs testdata/recipes_test.go against the code of docs/recipes.md.
func TestRecipes(t *testing.T) {
	files := snippetProgram(t, "recipes", "_").files
	files["main_test.go"] = read(t, "test/integration/manual/testdata/recipes_test.go")
	testPackage(t, files)
}

// testPackage runs the tests of a package that consists of the given files.
func testPackage(t *testing.T, files map[string]string) {
	t.Helper()
	module := newModule(t)
	version, _, _ := strings.Cut(read(t, "go.work"), "\n")
	// With this path, the tests may import internal/testenv.
	files["go.mod"] = "module github.com/go-nearcache/nearcache/recipestest\n\n" + version + "\n"
	for name, text := range files {
		check(t, os.WriteFile(filepath.Join(module, name), []byte(text), 0o600))
	}
	goCommand(t, module, "test", "-vet=off")
}
