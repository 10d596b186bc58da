package scripttest

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// notInReference matches the folders that hold no published package.
var notInReference = regexp.MustCompile(`^(examples|test|bench|\..+|(.+/)?(internal|testdata))$`)

// The command go doc lists a function with a type if it returns only one type of its package. If any type embeds error,
// the command counts error as a type of the package, and "go doc . Client" then omits Open.
func TestGoDocShowsConstructorsWithTheirTypes(t *testing.T) {
	t.Parallel()
	repository := os.DirFS("../..")
	packages := make(map[string][]string)
	err := fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && notInReference.MatchString(name):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(repository, name)
		folder := filepath.Dir(name)
		packages[folder] = append(packages[folder], string(source))
		return err
	})
	if err != nil || packages["."] == nil || packages["broadcast/kafka"] == nil {
		t.Fatalf("found %d packages: %v", len(packages), err)
	}
	for folder, sources := range packages {
		if hidden := hiddenConstructors(t, sources...); len(hidden) > 0 {
			t.Errorf("%s: go doc does not show %v with their types: replace an embedded error with a named field",
				folder, hidden)
		}
	}
}

// hiddenConstructors returns the functions that belong to a type by the exported declarations, but not by all
// declarations, which go doc reads.
func hiddenConstructors(t *testing.T, sources ...string) []string {
	t.Helper()
	shown := constructors(t, sources, doc.AllDecls)
	return slices.DeleteFunc(constructors(t, sources, 0), func(name string) bool { return slices.Contains(shown, name) })
}

func constructors(t *testing.T, sources []string, mode doc.Mode) (names []string) {
	t.Helper()
	positions := token.NewFileSet()
	var files []*ast.File
	for i, source := range sources {
		file, err := parser.ParseFile(positions, strconv.Itoa(i)+".go", source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	reference, err := doc.NewFromFiles(positions, files, "", mode)
	if err != nil {
		t.Fatal(err)
	}
	for _, typ := range reference.Types {
		for _, function := range typ.Funcs {
			names = append(names, function.Name)
		}
	}
	return names
}

func TestHiddenConstructorsAreFound(t *testing.T) {
	t.Parallel()
	const client = "package p; type Client struct{}; func Open() (*Client, error)"
	for declaration, want := range map[string][]string{
		"type wrapped struct{ error }":     {"Open"},
		"type reply interface{ error }":    {"Open"},
		"type Exported struct{ error }":    {"Open"},
		"type Exported interface{ error }": {"Open"},
		"type wrapped struct{ err error }": nil,
	} {
		if got := hiddenConstructors(t, client, "package p; "+declaration); !slices.Equal(got, want) {
			t.Errorf("%s hides %v, want %v", declaration, got, want)
		}
	}
}
