package background

import (
	"math"
	"testing"
	"time"
)

func TestBackoff(t *testing.T) {
	b := Backoff{Min: 3, Max: 20}
	for i, want := range []time.Duration{3, 6, 12, 20, 20} {
		if got := b.Next(); got != want {
			t.Errorf("failure %d: %v, want %v", i+1, got, want)
		}
	}
	if b.Reset(); b.Next() != b.Min {
		t.Error("a success does not reset the delay")
	}
	if got := (&Backoff{Max: math.MaxInt64}).After(1000); got != math.MaxInt64 {
		t.Errorf("the delay overflows to %v", got)
	}
}
