package client_test

import (
	"go/build"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// docs/architecture.md names files, and every one of them exists.
func TestArchitectureNamesFilesThatExist(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/architecture.md")
	Check(t, err)
	named := 0
	exists := func(path string) {
		t.Helper()
		named++
		if _, err := os.Stat(filepath.Join("../../..", path)); err != nil {
			t.Errorf("docs/architecture.md names %s: %v", path, err)
		}
	}
	for _, code := range regexp.MustCompile("`([\\w/.-]+\\.go)`").FindAllStringSubmatch(string(page), -1) {
		exists(code[1])
	}
	for _, link := range regexp.MustCompile(`\]\(([^):#]+)`).FindAllStringSubmatch(string(page), -1) {
		exists(strings.TrimPrefix("docs/"+link[1], "docs/../"))
	}
	if named < 20 {
		t.Errorf("only %d names were found", named)
	}
}

// A package imports only from the lower rows of the diagram in docs/architecture.md.
func TestImportsPointDown(t *testing.T) {
	t.Parallel()
	const module = "github.com/go-nearcache/nearcache"
	page, err := os.ReadFile("../../../docs/architecture.md")
	Check(t, err)
	_, diagram, _ := strings.Cut(string(page), "```text\n")
	diagram, _, _ = strings.Cut(diagram, "\n```")
	rows := make(map[string]int) // by the path within the module
	for row, line := range strings.Split(diagram, "\n") {
		for _, name := range strings.Fields(line)[1:] {
			if name == "nearcache" {
				rows[""] = row
			} else if _, err := os.Stat("../../../internal/" + name); err == nil {
				rows["/internal/"+name] = row
			} else {
				rows["/"+name] = row
			}
		}
	}
	checked := 0
	for path, row := range rows {
		pkg, err := build.ImportDir("../../.."+path, 0)
		Check(t, err)
		for _, imported := range pkg.Imports {
			other, ours := strings.CutPrefix(imported, module)
			if otherRow, listed := rows[other]; ours && listed {
				if checked++; otherRow <= row {
					t.Errorf("%s imports %s, which is not in a lower row", module+path, imported)
				}
			}
		}
	}
	if checked < len(rows) {
		t.Errorf("only %d imports were checked", checked)
	}
}
