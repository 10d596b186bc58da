package testutil

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

const ownProcessVariable = "NEARCACHE_TEST_PROCESS"

// RanInChild runs a top-level test in a new process, and reports true, after which the test must return. In that
// process it reports false.
//
// Use it to measure the heap. An earlier test's client stays reachable until its last timer or goroutine has ended, so
// its memory can be freed during the measurement.
func RanInChild(t *testing.T) bool {
	t.Helper()
	if os.Getenv(ownProcessVariable) == t.Name() {
		return false
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), ownProcessVariable+"="+t.Name())
	output, err := child.CombinedOutput()
	t.Logf("%s", output)
	if err != nil || !strings.Contains(string(output), "--- PASS: "+t.Name()) {
		t.Errorf("the test has not passed in its own process: %v", err)
	}
	return true
}
