package pending

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// An outage is a queue on two shards. Keys that begin with "down:" fail until the outage ends.
type outage struct {
	*Queue
	ended  atomic.Bool
	visits atomic.Int64 // the keys and markers of all passes
}

func inOutage(t *testing.T, test func(*testing.T, *outage)) {
	virtualtime.Test(t, func(t *testing.T) {
		o := &outage{Queue: newQueue()}
		o.config.Logger = slog.New(slog.DiscardHandler)
		o.config.Deliver = func(_ context.Context, pass Pass) (progress bool, _, failure error) {
			for _, d := range slices.Concat(slices.Collect(pass.Keys)...) {
				if err := o.send(d.Name); err != nil {
					failure = err
					continue
				}
				o.Complete(d, false)
				progress = true
			}
			return progress, nil, failure
		}
		o.config.RemoveMarkers = func(_ context.Context, removals []Removal) {
			for i, r := range removals {
				removals[i].Err = o.send(r.Key)
				removals[i].Removed = removals[i].Err == nil
			}
		}
		test(t, o)
		o.ended.Store(true)
		if err := o.Close(t.Context(), t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func (o *outage) send(key string) error {
	o.visits.Add(1)
	if strings.HasPrefix(key, "down:") && !o.ended.Load() {
		return errors.New("down")
	}
	return nil
}

// forKeysAndMarkers runs a test with each kind of entry. enqueue returns when the retry loop has reacted.
func forKeysAndMarkers(t *testing.T, test func(t *testing.T, o *outage, enqueue func(key string))) {
	for name, enqueue := range map[string]func(*outage, string){
		"keys":    func(o *outage, key string) { o.Enqueue(Entry{}, key) },
		"markers": func(o *outage, key string) { o.EnqueueMarker(key, "marker of "+key, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			inOutage(t, func(t *testing.T, o *outage) {
				test(t, o, func(key string) {
					enqueue(o, key)
					synctest.Wait()
				})
			})
		})
	}
}

func TestANewEntryDoesNotRetryTheOthers(t *testing.T) {
	forKeysAndMarkers(t, func(t *testing.T, o *outage, enqueue func(string)) {
		const entries = 1000
		for i := range entries {
			enqueue(fmt.Sprint("down:", i))
		}
		if visits := o.visits.Load(); visits != entries {
			t.Errorf("%d entries were sent %d times, want once each", entries, visits)
		}
	})
}

func TestAHealthyShardDoesNotWaitBehindALongQueue(t *testing.T) {
	forKeysAndMarkers(t, func(t *testing.T, o *outage, enqueue func(string)) {
		for i := range 20_000 {
			o.Enqueue(Entry{}, fmt.Sprint("down:", i))
		}
		time.Sleep(2 * lastPause)
		waiting := o.size.Load()
		enqueue("up")
		if o.size.Load() != waiting {
			t.Error("the entry waits for the end of the pause")
		}
	})
}

func TestOldEntriesAreRetriedAfterAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		next   func(o *outage, enqueue func(string)) // happens each millisecond after the outage
		within time.Duration
	}{
		"a reconnect":          {next: func(o *outage, _ func(string)) { o.Wake() }, within: time.Millisecond},
		"new entries succeed":  {next: func(_ *outage, enqueue func(string)) { enqueue("up") }, within: firstPause},
		"the loop wakes often": {next: func(o *outage, _ func(string)) { o.wake.Give() }, within: lastPause},
	} {
		t.Run(name, func(t *testing.T) {
			forKeysAndMarkers(t, func(t *testing.T, o *outage, enqueue func(string)) {
				enqueue("down:old")
				time.Sleep(time.Minute)
				o.ended.Store(true)
				for range c.within / time.Millisecond {
					c.next(o, enqueue)
					time.Sleep(time.Millisecond)
				}
				synctest.Wait()
				if !o.IsEmpty() {
					t.Errorf("the old entry still waits after %v", c.within)
				}
			})
		})
	}
}
