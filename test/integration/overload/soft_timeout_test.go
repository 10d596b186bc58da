package overload_test

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A brownout slows the queries down to 300 ms, so the slots have time for 500 of them in its 15 s. Meanwhile 100 readers
// a second want expired items that have a last good value. Each request has 1 s.
type brownout struct {
	softTimeout    time.Duration
	throughDerived bool
	newPerSecond   int // reads of items without a last good value
}

// A handler ends the context of each read when that read returns, as an HTTP server does.
type handler struct{ cache getter }

func (h handler) Get(ctx context.Context, key string, options ...nearcache.ReadOption) (string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return h.cache.Get(ctx, key, options...)
}

// run returns the percentage of the reads of new items that have failed, and how many queries have succeeded.
func (b brownout) run(t *testing.T) (failedPercent int, loaded int64) {
	const perSecond, lasts = 100, 15 * time.Second
	n := newLimitedNode(t, 0)
	var succeeded atomic.Int64
	var cache getter = NewCache(t, n.client, nearcache.Config[string]{
		MaxConcurrentLoads: slots, TTL: 2 * time.Second,
		FailSafe: nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: b.softTimeout},
		Load: func(ctx context.Context, key string) (string, error) {
			row, err := n.load(ctx, key)
			if err == nil {
				succeeded.Add(1)
			}
			return row, err
		},
	})
	if b.throughDerived {
		cache = n.pages(t, 0, readerOf(cache))
	}
	cache = handler{cache}
	for i := range perSecond * int(lasts/time.Second) {
		Check(t, errorOf(cache.Get(t.Context(), "known"+strconv.Itoa(i))))
	}
	time.Sleep(3 * time.Second)
	n.db.took = 300 * ms
	succeeded.Store(0)

	var others sync.WaitGroup
	if b.newPerSecond > 0 {
		others.Go(func() { failedPercent = demand{name: "new", perSecond: b.newPerSecond, lasts: lasts}.run(t, cache) })
	}
	if failed := (demand{name: "known", perSecond: perSecond, lasts: lasts}).run(t, cache); failed > 0 {
		t.Errorf("%d %% of the reads failed, although they had a last good value", failed)
	}
	others.Wait()
	return failedPercent, succeeded.Load()
}

// The new items need a quarter of the slots. Readers that have their answer must not make the queue draw lots.
func TestNewItemsLoadBesideSoftAnswers(t *testing.T) {
	for name, throughDerived := range map[string]bool{"direct": false, "derived": true} {
		RunVirtual(t, name, func(t *testing.T) {
			b := brownout{softTimeout: 100 * ms, throughDerived: throughDerived, newPerSecond: 8}
			if failed, _ := b.run(t); failed > 2 {
				t.Errorf("%d %% of the reads of new items failed, want at most 2 %%", failed)
			}
		})
	}
}

// Fail-safe answers so late that each load would start too late for its reader's deadline. The queue must still notice
// that, or almost no item is reloaded, and the overload sustains itself.
func TestItemsAreReloadedBesideLateFailSafeAnswers(t *testing.T) {
	for name, softTimeout := range map[string]time.Duration{"no SoftTimeout": 0, "a late SoftTimeout": 800 * ms} {
		RunVirtual(t, name, func(t *testing.T) {
			if _, loaded := (brownout{softTimeout: softTimeout}).run(t); loaded < 300 {
				t.Errorf("%d of the 500 queries that fit have succeeded, want at least 300", loaded)
			}
		})
	}
}
