// Package testutil holds the assertions that the tests of all modules share.
package testutil

import (
	"context"
	"flag"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Patience is how long a test waits for an event that must come. Only a failing test waits that long.
const Patience = 2 * time.Minute

// Check ends the test if err is not nil.
func Check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Eventually polls until condition holds, and ends the test if it does not within [Patience]. It works in a synctest bubble too.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for start := time.Now(); !condition(); {
		waited := time.Since(start)
		if waited > Patience {
			t.Fatalf("not within %v: %s", Patience, what)
		}
		time.Sleep(min(2*time.Millisecond+waited/20, 50*time.Millisecond))
	}
}

// FasterThan repeats call until one run takes less than limit. It shows that call does not wait for a timer of that length: no run can beat a
// timer, while a busy machine slows only some runs. Where synctest works, use that instead.
func FasterThan(t testing.TB, limit time.Duration, what string, call func()) {
	t.Helper()
	Eventually(t, what+" in less than "+limit.String(), func() bool {
		start := time.Now()
		call()
		return time.Since(start) < limit
	})
}

// ErrorAtDeadline is for a call that retries until its context ends, and then reports why its last attempt failed. It doubles the timeout until an
// attempt has had the time to fail with reason, and returns that error.
func ErrorAtDeadline(t testing.TB, reason string, call func(context.Context) error) error {
	t.Helper()
	for timeout := 50 * time.Millisecond; ; timeout *= 2 {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		err := call(ctx)
		cancel()
		if err != nil && strings.Contains(err.Error(), reason) {
			return err
		}
		if err == nil || timeout > Patience/2 {
			t.Fatalf("got %v, want an error with %q", err, reason)
		}
	}
}

// Parallel sets the default of -parallel, for a package whose tests mostly wait. Call it in TestMain.
func Parallel(tests int) {
	if err := flag.Set("test.parallel", strconv.Itoa(tests)); err != nil {
		panic(err)
	}
}

// ParallelScenario is t.Parallel for a scenario of the bus conformance suite. The scenario Close looks for leaked goroutines, so it runs alone.
func ParallelScenario(t testing.TB) {
	if !strings.HasSuffix(t.Name(), "/Close") {
		t.(*testing.T).Parallel()
	}
}

// FleetSize returns the number of nodes in the largest conformance scenarios of a bus: NEARCACHE_FAULT_NODES if it is set, and at least 8.
func FleetSize() int {
	nodes, _ := strconv.Atoi(os.Getenv("NEARCACHE_FAULT_NODES")) // the suite reports an invalid value
	return max(nodes, 8)
}
