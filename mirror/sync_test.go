package mirror

import (
	"testing"
	"time"
)

func TestFirstPausesAfterAnOverflowStaggerAFleet(t *testing.T) {
	const scan = time.Minute
	var nodes [staggerFactor + 1]int // by how many scans fit into their pause
	for range 1000 {
		nodes[min(pauseAfterOverflow(scan, false)/scan, staggerFactor)]++
	}
	for _, n := range nodes[:staggerFactor] {
		if n < 200 {
			t.Fatalf("the pauses are spread unevenly: %v", nodes)
		}
	}
	if pause := pauseAfterOverflow(0, false); pause != overflowPause {
		t.Errorf("the pause after an instant scan is %v", pause)
	}
}
