package rig

import (
	"fmt"
	"os"
	"runtime/pprof"
	"time"
)

// What the program exits with, besides 0.
const (
	ExitBroken  = 1 // a guarantee was broken
	ExitTrouble = 2 // the run was not what it should have been
)

// ExitOn prints an error and exits with ExitTrouble. It does nothing with nil.
func ExitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(ExitTrouble)
	}
}

// MustEnd ends the program if something hangs that has been told to end, and tells where.
func MustEnd(what string, wait func()) {
	timer := time.AfterFunc(2*Patience, func() {
		fmt.Fprintf(os.Stderr, "the %s do not end:\n", what)
		_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, 1)
		os.Exit(ExitTrouble)
	})
	defer timer.Stop()
	wait()
}
