// Package leakcheck fails a test binary if a goroutine outlives its tests. Every TestMain of the repository ends in
// [Main]. The package imports no library code, so the tests of any package can use it.
package leakcheck

import (
	"fmt"
	"os"
	"slices"
	"time"

	"go.uber.org/goleak"
)

// grace is how long goroutines may take to end. goleak alone waits for less than half a second.
const grace = 5 * time.Second

// foreign lists the functions of other libraries that go on after Close, and then end by themselves.
var foreign = []string{
	// rueidis sleeps before it reads a cluster's topology again. A broken connection starts that sleep.
	"github.com/redis/rueidis.(*call).DelayDo.func1",
	// rueidis waits 5 s before it disconnects from a node that has left a cluster, or that has sent a REDIRECT.
	"github.com/redis/rueidis.(*clusterClient)._refresh.func2",
	"github.com/redis/rueidis.(*standalone).redirectToPrimary.func1",
	// memberlist lets a running probe reach its timeout.
	"github.com/hashicorp/memberlist.(*Memberlist).probeNode",
}

// A Suite runs tests, and returns an exit code. A *testing.M is a Suite.
type Suite interface{ Run() int }

// SuiteFunc makes a Suite of a function. Use it to stop shared servers between the tests and the check.
type SuiteFunc func() int

// Run calls f.
func (f SuiteFunc) Run() int { return f() }

// Main runs the suite, checks for leaks if it has passed, and exits.
// A goroutine is no leak if its stack has one of the ignored functions, which need their full names.
func Main(suite Suite, ignored ...string) {
	if code := suite.Run(); code != 0 {
		os.Exit(code)
	}
	if err := find(ignored); err != nil {
		fmt.Fprintln(os.Stderr, "goroutines outlive the tests:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// find reports the goroutines that still run after the grace period.
func find(ignored []string) error {
	var options []goleak.Option
	for _, function := range slices.Concat(foreign, ignored) {
		options = append(options, goleak.IgnoreAnyFunction(function))
	}
	deadline := time.Now().Add(grace)
	for time.Now().Before(deadline) {
		if goleak.Find(options...) == nil {
			return nil
		}
	}
	return goleak.Find(options...)
}
