package starvation_test

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/internal/starvation"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

const lateTurn = 100 * ms

// busyFor returns the detector of a process that has just had an idle turn, and whose next turns are late.
func busyFor(turns int64) *starvation.Detector {
	d := starvation.New(slog.New(slog.DiscardHandler))
	d.Misses.Store(100)
	d.AwaitIdle(context.Background(), neverClosed)
	time.Sleep(ms)
	var taken atomic.Int64
	d.Yield = func() {
		if taken.Add(1) <= turns {
			time.Sleep(lateTurn - ms)
		}
	}
	return d
}

func overload(d *starvation.Detector) {
	for !d.Overloaded() {
		time.Sleep(lateTurn)
		d.WokeLate(time.Now().Add(-lateTurn))
	}
}

func neverClosed() error { return nil }

func timeOfAwaitIdle(ctx context.Context, d *starvation.Detector) time.Duration {
	began := time.Now()
	d.AwaitIdle(ctx, neverClosed)
	return time.Since(began)
}

func TestReadersWaitTogetherUntilTheProcessIsIdle(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		d := busyFor(5)
		overload(d)
		waits := make([]time.Duration, 1000)
		var readers sync.WaitGroup
		for i := range waits {
			readers.Go(func() { waits[i] = timeOfAwaitIdle(t.Context(), d) })
		}
		time.Sleep(4 * lateTurn)
		if d.Overloaded() || !d.Queues() {
			t.Error("a new reader overtakes the queue, or the queue prolongs the overload")
		}
		readers.Wait()
		if want := 5*lateTurn + ms; slices.Min(waits) != want || slices.Max(waits) != want {
			t.Errorf("the readers have waited for %v to %v", slices.Min(waits), slices.Max(waits))
		}
		time.Sleep(ms)
		if d.Queues() {
			t.Error("the queue outlasts the overload and its readers")
		}
	})
}

func TestQueueClosesAgainAfterAnIdleTurn(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		d := busyFor(0)
		overload(d)
		for range 3 {
			if !d.Queues() {
				t.Fatal("the queue stays open")
			}
			d.AwaitIdle(t.Context(), neverClosed)
			time.Sleep(ms)
		}
	})
}

func TestReaderLeavesTheQueueWithItsContext(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		d := busyFor(5)
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { d.AwaitIdle(t.Context(), neverClosed) })
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 30*ms)
		defer cancel()
		if took := timeOfAwaitIdle(ctx, d); took != 30*ms {
			t.Errorf("the reader has waited for %v", took)
		}
	})
}

// The queue's victim: other work keeps the process busy. The late turns of impatient readers add up.
func TestQueueGivesUpOnABusyProcess(t *testing.T) {
	for name, test := range map[string]struct {
		sinceIdle time.Duration
		turns     []time.Duration // until the queue gives up, each time
	}{
		"idle a moment ago": {ms, []time.Duration{10, 3, 3}},
		"idle long ago":     {time.Minute, []time.Duration{3, 3}},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			d := busyFor(1000)
			time.Sleep(test.sinceIdle)
			for _, turns := range test.turns {
				overload(d)
				began := time.Now()
				for ; d.Queues(); d.WokeLate(time.Now().Add(-lateTurn)) {
					ctx, cancel := context.WithTimeout(t.Context(), lateTurn/2)
					d.AwaitIdle(ctx, neverClosed)
					cancel()
				}
				if waited := time.Since(began); waited != turns*lateTurn {
					t.Errorf("%s: readers have waited for %v", name, waited)
				}
				time.Sleep(time.Second)
			}
		})
	}
}
