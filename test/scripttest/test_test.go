package scripttest

import (
	"path/filepath"
	"strings"
	"testing"
)

// smallLibrary makes a module with scripts/test. Each of its two tests covers one of the three statements of package
// broadcast, which has no tests itself.
func smallLibrary(t *testing.T) (root string) {
	root = t.TempDir()
	for _, script := range []string{"test", "test-env", "flakes", "coverage", "goflags", "install", "modules"} {
		write(t, filepath.Join(root, "scripts", script), read(t, "../../scripts/"+script), 0o755)
	}
	const header = `package p; import ("testing"; "example.com/m/broadcast"); `
	for path, text := range map[string]string{
		"go.mod":                          "module example.com/m\ngo 1.26\n",
		"broadcast/p.go":                  "package broadcast\nvar n int\nfunc A() { n++ }\nfunc B() { n++ }\nfunc C() { n++ }",
		"goredis/p.go":                    "package p\nfunc D() { println() }",
		"test/a/p_test.go":                header + "func TestA(*testing.T) { broadcast.A() }",
		"test/integration/read/p_test.go": header + "func TestB(*testing.T) { broadcast.B() }",
		"test/integration/topology/p.go":  "package p",
		"test/simulation/p.go":            "package p",
	} {
		write(t, filepath.Join(root, path), text, 0o644)
	}
	return root
}

func runTests(t *testing.T, root, cover string) (string, error) {
	return run(t, root, []string{"GOWORK=off", "RACE=0", "COVER=" + cover}, "scripts/test")
}

func TestOnlyPackagesWithTestsArePrinted(t *testing.T) {
	t.Parallel()
	output, err := runTests(t, smallLibrary(t), "0")
	if err != nil || strings.Count(output, "\n") != 2 || strings.Count(output, "ok ") != 2 {
		t.Errorf("want two lines with ok; got the error %v and:\n%s", err, output)
	}
}

func TestFailuresFailTheCommand(t *testing.T) {
	t.Parallel()
	for path, text := range map[string]string{
		"goredis/p.go":     "package p; var _ = theFault",
		"test/a/p_test.go": `package p; import "testing"; func TestA(t *testing.T) { t.Error("theFault") }`,
	} {
		root := smallLibrary(t)
		write(t, filepath.Join(root, path), text, 0o644)
		if output, err := runTests(t, root, "0"); err == nil || !strings.Contains(output, "theFault") {
			t.Errorf("with a fault in %s, the error is %v, and the output:\n%s", path, err, output)
		}
	}
}

func TestCoverageIsCountedAcrossPackages(t *testing.T) {
	t.Parallel()
	output, err := runTests(t, smallLibrary(t), "1")
	const want = "66.7 % 3 example.com/m/broadcast 0.0 % 1 example.com/m/goredis 50.0 % 4 total"
	words := strings.Join(strings.Fields(output), " ")
	if err != nil || !strings.HasSuffix(words, want) || strings.Contains(output, "coverage:") {
		t.Errorf("want only the figures %q; got the error %v and:\n%s", want, err, output)
	}
}
