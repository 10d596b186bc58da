//go:build full

package manual_test

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGuide(t *testing.T) {
	testPages(t, "guide", "guide_test.go", "guide_postgres_test.go", "hotkey_test.go", "loaders_test.go",
		"logins_test.go", "messages_test.go", "recipes_test.go", "stalls_test.go", "values_test.go")
}

// The guide's blocks form a whole service, without the names that testdata/guide.go declares.
func TestGuideAlone(t *testing.T) {
	page := read(t, "docs/guide.md")
	files := map[string]string{
		"guide.md":        page,
		"main.go":         "package main\n",
		"service_test.go": read(t, "test/integration/manual/testdata/service_test.go"),
	}
	for _, code := range matches("(?s)```go\n(.*?)```", page) {
		if isTest(code) {
			files["main_test.go"] = "package main\n" + code
		} else {
			files["main.go"] += code
		}
	}
	testPackage(t, files)
}

func TestShapesOfTransactions(t *testing.T) { testPages(t, "guide", "shapes_test.go") }

func TestAdopting(t *testing.T) { testPages(t, "adopting", "adopting_test.go") }

// testPages runs test files from testdata against the code of a group in snippetPages. The tests can read those pages.
func testPages(t *testing.T, group string, tests ...string) {
	t.Helper()
	files := map[string]string{"main.go": snippetSource(t, group)}
	for _, page := range snippetPages[group] {
		files[page+".md"] = read(t, "docs/"+page+".md")
	}
	for _, name := range tests {
		files[name] = read(t, "test/integration/manual/testdata/"+name)
	}
	testPackage(t, files)
}

// testPackage runs the tests of a package that consists of the given files, and the benchmarks that -bench selects.
func testPackage(t *testing.T, files map[string]string) {
	t.Helper()
	module := newModule(t)
	version, _, _ := strings.Cut(read(t, "go.work"), "\n")
	// With this path, the tests may import internal/testenv.
	files["go.mod"] = "module github.com/go-nearcache/nearcache/recipestest\n\n" + version + "\n"
	for name, text := range files {
		check(t, os.WriteFile(filepath.Join(module, name), []byte(text), 0o600))
	}
	benchmarks := flag.Lookup("test.bench").Value.String()
	t.Log(goCommand(t, module, "test", "-vet=off", "-benchtime=1x", "-bench="+benchmarks))
}
