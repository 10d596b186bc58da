package client_test

import (
	"errors"
	"go/build"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	root   = "../../.."
	module = "github.com/go-nearcache/nearcache"

	architecture = "docs/design/architecture.md"
	pipeline     = "internal/cache/readthrough"
)

// The pages for contributors name files and internal packages, and every one of them exists.
func TestArchitectureNamesFilesThatExist(t *testing.T) {
	t.Parallel()
	const internalPath = "`(internal/[\\w/.-]+)`"
	for name, patterns := range map[string][]string{
		architecture:      {internalPath, "`([\\w/.-]+\\.go)`"},
		"CONTRIBUTING.md": {internalPath},
		"test/README.md":  {internalPath},
	} {
		page := readPage(t, name)
		for _, pattern := range patterns {
			for _, named := range findAll(t, pattern, page) {
				mustExist(t, named)
			}
		}
		for _, link := range findAll(t, `\]\(([^):#]+)[)#]`, page) {
			mustExist(t, path.Join(path.Dir(name), link))
		}
	}
}

// The architecture page lists the parts in their order, and its diagram lists every package of the product in the row
// of its part. No package imports a higher row.
func TestImportsPointDown(t *testing.T) {
	t.Parallel()
	page, packages := readPage(t, architecture), productPackages(t)
	rows, parts := rowsOf(t, page, slices.Collect(maps.Keys(packages)))
	if listed := findAll(t, "(?m)^\\d\\. \\*\\*`(\\w+)`", page); !slices.Equal(listed, parts) {
		t.Errorf("the page begins with the parts %q, and its diagram has %q", listed, parts)
	}
	for dir, imports := range packages {
		row, listed := rows[dir]
		if !listed {
			t.Errorf("the diagram omits the package %s", dir)
		}
		for _, imported := range imports {
			if other, listed := rows[imported]; listed && other < row {
				t.Errorf("%s imports %s, which is in a higher row", dir, imported)
			}
		}
	}
}

// rowsOf returns the diagram's row for each of these folders that it lists, and the names of the rows that are parts.
func rowsOf(t *testing.T, page string, dirs []string) (rows map[string]int, parts []string) {
	_, diagram, _ := strings.Cut(page, "```text\n")
	diagram, _, _ = strings.Cut(diagram, "\n```")
	rows = make(map[string]int)
	for row, line := range strings.Split(diagram, "\n") {
		place := func(name string, matches func(dir string) bool) {
			found := lists.Filter(dirs, matches)
			if len(found) == 0 {
				t.Errorf("the diagram names %s, which is no package of its row", name)
			}
			for _, dir := range found {
				rows[dir] = row
			}
		}
		part, names, _ := strings.Cut(line, " ")
		inside, outside, _ := strings.Cut(names, "+")
		if strings.TrimSpace(inside) != "" {
			parts = append(parts, part)
		}
		for name := range strings.FieldsSeq(inside) {
			place(name, func(dir string) bool { return within(dir, "internal/"+part) && path.Base(dir) == name })
		}
		for name := range strings.FieldsSeq(outside) {
			place(name, func(dir string) bool { return within(dir, name) || dir == "." && name == "nearcache" })
		}
	}
	return rows, parts
}

// The emulator of Redis is in a low part, but only the programs that ask for it should link it.
func TestOnlyToolsImportTheEmulator(t *testing.T) {
	t.Parallel()
	const emulator = "internal/redis/memory"
	tools := []string{"embedded", "nearcachetest", "cmd/nearcache"}
	mustExist(t, append(tools, emulator)...)
	for dir, imports := range productPackages(t) {
		if slices.Contains(imports, emulator) && !slices.Contains(tools, dir) {
			t.Errorf("%s imports %s", dir, emulator)
		}
	}
}

// No stage of a miss gets the node, or a feature that is built on the pipeline.
func TestStagesImportNoOtherPackageOfTheirPart(t *testing.T) {
	t.Parallel()
	mustExist(t, pipeline)
	for dir, imports := range productPackages(t) {
		for _, imported := range imports {
			if path.Dir(dir) == pipeline && within(imported, path.Dir(pipeline)) && path.Dir(imported) != pipeline {
				t.Errorf("%s imports %s: add what it needs to its Env", dir, imported)
			}
		}
	}
}

// Tags have one home: only the files tagged*.go of package typed know how tagged items are located.
func TestOnlyTheTaggedCacheImportsTags(t *testing.T) {
	t.Parallel()
	const tags, typedDir = "internal/cache/tags", "internal/cache/typed"
	for name, imports := range productPackages(t) {
		if name != typedDir && slices.Contains(imports, tags) {
			t.Errorf("package %s imports package tags", name)
		}
	}
	typed, err := build.ImportDir(filepath.Join(root, typedDir), 0)
	Check(t, err)
	positions := typed.ImportPos[module+"/"+tags]
	if len(positions) == 0 {
		t.Error("package typed does not import package tags")
	}
	for _, position := range positions {
		if file := filepath.Base(position.Filename); !strings.HasPrefix(file, "tagged") {
			t.Errorf("%s in package typed imports package tags", file)
		}
	}
}

// A derived value and a mirror share the options of a read with a cache, but none of its misses.
func TestDerivedAndMirrorImportNoPipeline(t *testing.T) {
	t.Parallel()
	mustExist(t, pipeline)
	packages := productPackages(t)
	for _, name := range []string{"derived", "mirror"} {
		if !slices.Contains(packages[name], "internal/reads/readpolicy") {
			t.Errorf("package %s does not import package readpolicy", name)
		}
		for _, imported := range packages[name] {
			if within(imported, pipeline) {
				t.Errorf("package %s imports %s", name, imported)
			}
		}
	}
}

func within(dir, parent string) bool { return strings.HasPrefix(dir+"/", parent+"/") }

func readPage(t *testing.T, name string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(root, name))
	Check(t, err)
	return string(page)
}

// findAll returns the first group of each match, and fails the test if there is none.
func findAll(t *testing.T, pattern, page string) []string {
	t.Helper()
	matches := regexp.MustCompile(pattern).FindAllStringSubmatch(page, -1)
	if len(matches) == 0 {
		t.Errorf("nothing matches %s", pattern)
	}
	return lists.Map(matches, func(match []string) string { return match[1] })
}

// mustExist fails the test for a path that is not in the repository. A rule about such a path would always hold.
func mustExist(t *testing.T, paths ...string) {
	t.Helper()
	for _, name := range paths {
		if _, err := os.Stat(filepath.Join(root, name)); err != nil {
			t.Error(err)
		}
	}
}

// productPackages returns the folder of each package of the root module, except for tests and their fixtures, with
// the folders that it imports.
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
		packages[dir] = nil
		for _, imported := range pkg.Imports {
			if within(imported, module) {
				packages[dir] = append(packages[dir], path.Clean("."+strings.TrimPrefix(imported, module)))
			}
		}
		return err
	}))
	return packages
}
