package scripttest

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func runFlakes(t *testing.T, root, pattern string, args ...string) (string, error) {
	return run(t, root, []string{"GOWORK=off", "RACE=0", "RUN=" + pattern}, "scripts/flakes", args...)
}

// Each of at least three workers takes a turn, so these three tests run on a machine of any speed.
func TestFlakesNamesEachFailedTest(t *testing.T) {
	t.Parallel()
	root := smallLibrary(t)
	write(t, filepath.Join(root, "test/a/p_test.go"), `package p
		import ("os"; "testing")
		func TestOnce(t *testing.T) { if os.Mkdir("failed", 0o755) == nil { t.Error("theFault") } }
		func TestExit(*testing.T) { os.Exit(1) }`, 0o644)

	output, err := runFlakes(t, root, "", "1s")
	if err == nil {
		t.Error("the command has passed")
	}
	for _, want := range []string{
		`FAIL ./test/a TestOnce: at least 1 of \d+ runs, with GOMAXPROCS [1248]\n`,
		`FAIL ./test/a TestExit: `,
		regexp.QuoteMeta(`RUN='^TestOnce$' scripts/flakes 1m ./test/a`),
		`3 of 3 tests ran, \d+ times in all; 2 of them failed`,
	} {
		if !regexp.MustCompile(want).MatchString(output) {
			t.Errorf("the output lacks %q:\n%s", want, output)
		}
	}
	if log := read(t, filepath.Join(root, "bin/flakes/test/a/TestOnce.log")); !strings.Contains(log, "theFault") {
		t.Errorf("the saved output lacks the failure:\n%s", log)
	}

	output, err = runFlakes(t, root, "^TestOnce$", "1s", "./test/a")
	if err != nil || !strings.HasPrefix(output, "1 of 1 tests ran") {
		t.Errorf("with a test that now passes, the error is %v, and the output:\n%s", err, output)
	}
}

func TestFlakesRefuses(t *testing.T) {
	t.Parallel()
	root := smallLibrary(t)
	write(t, filepath.Join(root, "goredis/p.go"), "package p; var _ = theFault", 0o644)
	for want, args := range map[string][]string{
		"is no duration":  {"30"},
		"theFault":        {"1s"},
		"no test matches": {"1s", "./broadcast"},
	} {
		if output, err := runFlakes(t, root, "", args...); err == nil || !strings.Contains(output, want) {
			t.Errorf("with %q, want a failure with %q; got the error %v and:\n%s", args, want, err, output)
		}
	}
}
