package connector

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestVersionsScriptRunsTheTestOfEachAssumption(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		testutil.Check(t, err)
		return string(text)
	}
	const root = "../../.."
	_, list, _ := strings.Cut(read(root+"/scripts/test-versions"), "\nrueidis_packages=(")
	list, _, _ = strings.Cut(list, ")")
	var tests strings.Builder
	for folder := range strings.FieldsSeq(list) {
		files, err := filepath.Glob(filepath.Join(root, folder, "*_test.go"))
		testutil.Check(t, err)
		for _, file := range files {
			tests.WriteString(read(file))
		}
	}
	names := regexp.MustCompile(`\bTest[A-Z]\w+`).FindAllString(read("README.md"), -1)
	if len(names) == 0 {
		t.Fatal("README.md names no test")
	}
	for _, name := range names {
		if !strings.Contains(tests.String(), "func "+name+"(") {
			t.Errorf("README.md names %s, which is in none of the rueidis_packages of scripts/test-versions", name)
		}
	}
}
