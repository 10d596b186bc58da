package leakcheck

import (
	"go/build"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

var (
	importsGoleak = regexp.MustCompile(`(?m)^(import)?\s+(\S+ )?"go\.uber\.org/goleak"`)
	hasTestMain   = regexp.MustCompile(`(?m)^func TestMain\(`)
	callsMain     = regexp.MustCompile(`\s(leakcheck\.|harness\.)?Main\(`)
)

// bypasses reports whether a test file has a leak check of its own, or a TestMain without any.
// It refuses the import in every test file, because a TestMain can call a function of another file.
func bypasses(source string) bool {
	unchecked := hasTestMain.MatchString(source) && !callsMain.MatchString(source)
	return unchecked || importsGoleak.MatchString(source)
}

func TestBypassesAreRecognized(t *testing.T) {
	for source, want := range map[string]bool{
		"func TestMain(m *testing.M) { leakcheck.Main(m) }":        false,
		"func TestMain(m *testing.M) {\n\tharness.Main(m)\n}":      false,
		"func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }": true,
		"func TestMain(m *testing.M) { os.Exit(m.Run()) }":         true,
		"import (\n\tleaks \"go.uber.org/goleak\"\n)":              true,
		"import \"go.uber.org/goleak\"":                            true,
	} {
		if got := bypasses(source); got != want {
			t.Errorf("bypasses(%q) = %v, want %v", source, got, want)
		}
	}
}

func TestEveryTestMainUsesThisCheck(t *testing.T) {
	repository := os.DirFS("../../..")
	mains := 0
	err := fs.WalkDir(repository, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := path != "." && strings.HasPrefix(entry.Name(), ".")
		if entry.IsDir() && (hidden || path == "bin" || entry.Name() == "testdata") {
			return fs.SkipDir
		}
		if !strings.HasSuffix(path, "_test.go") {
			return nil
		}
		source, err := fs.ReadFile(repository, path)
		if hasTestMain.Match(source) {
			mains++
		}
		if bypasses(string(source)) {
			t.Errorf("%s: let TestMain end in leakcheck.Main, and do not import goleak", path)
		}
		return err
	})
	if err != nil || mains == 0 {
		t.Fatalf("found %d TestMain functions, error %v", mains, err)
	}
}

func TestImportsNoLibraryCode(t *testing.T) {
	pkg, err := build.ImportDir(".", 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range pkg.Imports {
		if strings.HasPrefix(path, "github.com/go-nearcache/") {
			t.Errorf("leakcheck imports %s, so the tests inside that package cannot import leakcheck", path)
		}
	}
}
