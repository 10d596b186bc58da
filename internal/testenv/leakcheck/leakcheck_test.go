package leakcheck

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

const (
	// childVariable names the entry of children that the process runs in place of the tests.
	childVariable = "NEARCACHE_LEAKCHECK_CHILD"

	hangName = "github.com/go-nearcache/nearcache/internal/testenv/leakcheck.hang"
)

func hang() { select {} }

var children = map[string]struct {
	goroutine  func()
	testsExit  int
	ignored    []string
	wantExit   int
	wantReport bool
}{
	"a leak":               {goroutine: hang, ignored: []string{"another.function"}, wantExit: 1, wantReport: true},
	"an ignored goroutine": {goroutine: hang, ignored: []string{hangName}},
	"a failed test":        {goroutine: hang, testsExit: 3, wantExit: 3},
	"a late goroutine":     {goroutine: func() { <-time.After(time.Second) }}, // too late for goleak alone
}

func TestMain(m *testing.M) {
	if child, ok := children[os.Getenv(childVariable)]; ok {
		go child.goroutine()
		Main(SuiteFunc(func() int { return child.testsExit }), child.ignored...)
	}
	Main(m)
}

func TestExitCodeAndReport(t *testing.T) {
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for name, child := range children {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := exec.Command(program)
			command.Env = append(os.Environ(), childVariable+"="+name)
			output, err := command.CombinedOutput()
			if exit := command.ProcessState.ExitCode(); exit != child.wantExit {
				t.Errorf("the exit code is %d (%v), want %d:\n%s", exit, err, child.wantExit, output)
			}
			if reported := strings.Contains(string(output), hangName); reported != child.wantReport {
				t.Errorf("the output names the goroutine: %v, want %v:\n%s", reported, child.wantReport, output)
			}
		})
	}
}
