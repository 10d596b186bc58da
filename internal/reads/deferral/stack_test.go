package deferral

import (
	"context"
	"runtime"
	"testing"
)

//go:noinline
func inRunAtDepth(calls int) bool {
	if calls == 0 {
		return InRun()
	}
	return inRunAtDepth(calls - 1)
}

// The search must reach through the layers of a service and of an ORM's hooks. Its limit bounds the cost.
func TestInRunSearchesALimitedDepth(t *testing.T) {
	for calls, want := range map[int]bool{0: true, 100: true, 300: false} {
		_ = Run(t.Context(), func(context.Context) error {
			if got := inRunAtDepth(calls); got != want {
				t.Errorf("%d calls deep: InRun returned %t, want %t", calls, got, want)
			}
			return nil
		})
	}
}

// A caller's deferred function runs above the frames of a scope that has ended, so that scope could not adopt a stray.
func TestInRunIgnoresAScopeThatHasUnwound(t *testing.T) {
	for name, leave := range map[string]func(){"panic": func() { panic("boom") }, "Goexit": runtime.Goexit} {
		inRun := make(chan bool)
		request := func() {
			defer func() { _ = recover() }()
			defer func() { inRun <- InRun() }()
			_ = Run(t.Context(), func(context.Context) error {
				leave()
				return nil
			})
		}
		_ = Run(t.Context(), func(context.Context) error { // otherwise InRun would not search
			go request()
			if <-inRun {
				t.Errorf("InRun is true after a %s", name)
			}
			return nil
		})
	}
}
