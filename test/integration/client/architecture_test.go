package client_test

import (
	"errors"
	"go/build"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	root   = "../../.."
	module = "github.com/go-nearcache/nearcache"
)

// docs/design/architecture.md names files, and every one of them exists.
func TestArchitectureNamesFilesThatExist(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(root + "/docs/design/architecture.md")
	Check(t, err)
	named := 0
	exists := func(path string) {
		t.Helper()
		named++
		if _, err := os.Stat(filepath.Join(root, path)); err != nil {
			t.Errorf("docs/design/architecture.md names %s: %v", path, err)
		}
	}
	for _, code := range regexp.MustCompile("`([\\w/.-]+\\.go)`").FindAllStringSubmatch(string(page), -1) {
		exists(code[1])
	}
	for _, link := range regexp.MustCompile(`\]\(([^):#]+)`).FindAllStringSubmatch(string(page), -1) {
		exists(path.Join("docs/design", link[1]))
	}
	if named < 20 {
		t.Errorf("only %d names were found", named)
	}
}

// A package imports only from the lower rows of the diagram in docs/design/architecture.md, which lists every package of the product.
func TestImportsPointDown(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(root + "/docs/design/architecture.md")
	Check(t, err)
	_, diagram, _ := strings.Cut(string(page), "```text\n")
	diagram, _, _ = strings.Cut(diagram, "\n```")
	rows := make(map[string]int) // by name
	for row, line := range strings.Split(diagram, "\n") {
		for _, name := range strings.Fields(line)[1:] {
			rows[name] = row
		}
	}
	packages := productPackages(t)
	for name := range rows {
		if _, exists := packages[name]; !exists {
			t.Errorf("the diagram names %s, which is no package", name)
		}
	}
	for name, imports := range packages {
		row, listed := rows[name]
		if !listed {
			t.Errorf("the diagram omits the package %s", name)
			continue
		}
		for _, imported := range imports {
			if other, listed := rows[nameOf(imported)]; listed && strings.HasPrefix(imported, module) && other <= row {
				t.Errorf("%s imports %s, which is not in a lower row", name, imported)
			}
		}
	}
}

// Tags have one home: only the files tagged*.go of package typed know how tagged items are located.
func TestOnlyTheTaggedCacheImportsTags(t *testing.T) {
	t.Parallel()
	const tags = module + "/internal/cache/tags"
	for name, imports := range productPackages(t) {
		if name != "typed" && slices.Contains(imports, tags) {
			t.Errorf("package %s imports package tags", name)
		}
	}
	typed, err := build.ImportDir(filepath.Join(root, "internal/cache/typed"), 0)
	Check(t, err)
	if len(typed.ImportPos[tags]) == 0 {
		t.Error("package typed does not import package tags")
	}
	for _, position := range typed.ImportPos[tags] {
		if file := filepath.Base(position.Filename); !strings.HasPrefix(file, "tagged") {
			t.Errorf("%s in package typed imports package tags", file)
		}
	}
}

// A derived value and a mirror share the options of a read with a cache, but none of its misses.
func TestDerivedAndMirrorImportNoPipeline(t *testing.T) {
	t.Parallel()
	packages := productPackages(t)
	for _, name := range []string{"derived", "mirror"} {
		if !slices.Contains(packages[name], module+"/internal/reads/readpolicy") {
			t.Errorf("package %s does not import package readpolicy", name)
		}
		for _, imported := range packages[name] {
			if strings.HasPrefix(imported, module+"/internal/cache/readthrough") {
				t.Errorf("package %s imports %s", name, imported)
			}
		}
	}
}

// nameOf returns the diagram's name for an import path.
func nameOf(importPath string) string {
	if command, ok := strings.CutPrefix(importPath, module+"/cmd/"); ok {
		return "cmd/" + command
	}
	return path.Base(importPath)
}

// productPackages returns the imports of each package of the root module, except for tests and their fixtures.
func productPackages(t *testing.T) map[string][]string {
	t.Helper()
	packages := make(map[string][]string)
	Check(t, fs.WalkDir(os.DirFS(root), ".", func(dir string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		_, noModule := os.Stat(filepath.Join(root, dir, "go.mod"))
		if dir != "." && (noModule == nil || dir[0] == '.' || slices.Contains([]string{"test", "testenv", "testdata"}, entry.Name())) {
			return fs.SkipDir
		}
		pkg, err := build.ImportDir(filepath.Join(root, dir), 0)
		if _, empty := errors.AsType[*build.NoGoError](err); empty {
			return nil
		}
		name := nameOf(path.Join(module, dir))
		if _, taken := packages[name]; taken {
			t.Errorf("two packages are named %s", name)
		}
		packages[name] = pkg.Imports
		return err
	}))
	return packages
}
