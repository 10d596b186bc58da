package deferral

import (
	"context"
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
	for calls, want := range map[int]bool{0: true, 24: true, 100: false} {
		_ = Run(t.Context(), func(context.Context) error {
			if got := inRunAtDepth(calls); got != want {
				t.Errorf("%d calls deep: InRun returned %t, want %t", calls, got, want)
			}
			return nil
		})
	}
}
