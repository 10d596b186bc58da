package virtualtime

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// With synctest.Test in place of Test, this crashes the race detector in most runs.
func TestTimersThatAreDueAtOnce(t *testing.T) {
	before := runtime.GOMAXPROCS(0)
	Test(t, func(t *testing.T) {
		var firing sync.WaitGroup
		for range 4 {
			firing.Go(func() {
				for range 20_000 {
					<-time.After(0)
				}
			})
		}
		firing.Wait()
		if procs := runtime.GOMAXPROCS(0); raceDetector && procs != 1 {
			t.Errorf("GOMAXPROCS is %d in the bubble, want 1", procs)
		}
	})
	if after := runtime.GOMAXPROCS(0); after != before {
		t.Errorf("GOMAXPROCS is %d after the bubble, want %d", after, before)
	}
}
