// Package manual_test keeps the manual true. It checks the reference tables against the code, and runs the programs of
// all pages.
package manual_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

var repository = os.DirFS(root)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := fs.ReadFile(repository, name)
	check(t, err)
	return string(text)
}

// files returns the names of the repository's files that end in a suffix. It skips hidden folders, and those with the given names.
func files(t *testing.T, suffix string, skipped ...string) (names []string) {
	t.Helper()
	check(t, fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		switch base := path.Base(name); {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (base[0] == '.' || slices.Contains(skipped, base)):
			return fs.SkipDir
		case strings.HasSuffix(name, suffix):
			names = append(names, name)
		}
		return nil
	}))
	return names
}

// productFiles returns the names of the Go files that users run.
func productFiles(t *testing.T) []string {
	t.Helper()
	all := files(t, ".go", "bench", "examples", "test", "testdata")
	return slices.DeleteFunc(all, func(name string) bool { return strings.HasSuffix(name, "_test.go") })
}

// section returns the text under a second-level heading of a page.
func section(t *testing.T, page, heading string) string {
	t.Helper()
	_, text, found := strings.Cut(read(t, page), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("%s has no section %q", page, heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// entries maps each code span in the first column of a text's tables to the second cell of its row.
func entries(text string) map[string]string {
	second := make(map[string]string)
	for line := range strings.Lines(text) {
		if cells := strings.Split(line, "|"); len(cells) > 3 && cells[0] == "" {
			for _, name := range matches("`([^`]+)`", cells[1]) {
				second[name] = strings.TrimSpace(cells[2])
			}
		}
	}
	return second
}

// matches returns the first group of each match.
func matches(pattern, text string) (groups []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}
