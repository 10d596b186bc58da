package touch

import (
	"slices"
	"strconv"
	"testing"
)

func TestHitIsQueuedOncePerRound(t *testing.T) {
	r := NewReporter()
	lastTouch := r.Round()
	if r.Wants(&lastTouch) {
		t.Error("a hit is wanted before the first round")
	}
	r.nextRound()
	r.Queue("user:", "1", &lastTouch)
	r.Queue("user:", "1", &lastTouch)
	if keys := r.nextRound(); !slices.Equal(keys, []string{"user:1"}) {
		t.Errorf("queued: %q", keys)
	}
}

func TestFullRoundWidensTheGap(t *testing.T) {
	r := NewReporter()
	r.nextRound()
	entries := make([]uint32, 2*maxKeys)
	for i := range entries {
		r.Queue("", strconv.Itoa(i), &entries[i])
	}
	if n := len(r.nextRound()); n != maxKeys || r.Wants(&entries[0]) || !r.Wants(&entries[maxKeys]) {
		t.Errorf("%d keys were queued; the next round must want only the others", n)
	}
}
