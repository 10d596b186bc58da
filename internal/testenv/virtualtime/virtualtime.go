// Package virtualtime runs tests in testing/synctest bubbles without crashing the race detector.
//
// All timers of a bubble share one context of the detector, which is corrupted if two threads fire timers at once: https://go.dev/issue/78156.
// The bubble's scheduler fires most timers. But a goroutine fires a timer itself if it starts one that is already due, or if it receives from one that
// expired while nobody waited for it. Any busy goroutine with a ticker does that.
package virtualtime

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// Test is [synctest.Test]. Under the race detector the process uses one thread while any bubble runs. The detector still reports accesses that
// nothing orders.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if raceDetector {
		bubbles.add(1)
		defer bubbles.add(-1)
	}
	synctest.Test(t, f)
}

var bubbles bubbleCount

// bubbleCount keeps GOMAXPROCS at 1 while it is positive.
type bubbleCount struct {
	mu      sync.Mutex
	running int
	procs   int // GOMAXPROCS before the first bubble
}

func (c *bubbleCount) add(change int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running == 0 {
		c.procs = runtime.GOMAXPROCS(1)
	}
	if c.running += change; c.running == 0 {
		runtime.GOMAXPROCS(c.procs)
	}
}
