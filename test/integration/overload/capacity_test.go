package overload_test

import (
	"cmp"
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const slots = 10

// A limitedNode has caches with a limit of ten slots, and a database that counts its queries.
type limitedNode struct {
	server *Memory
	client *nearcache.Client
	db     source

	outerTimeout time.Duration // of a Compute or an outer loader; 0 means the default

	mu            sync.Mutex
	running, peak int // loader calls
}

func newLimitedNode(t *testing.T, query time.Duration) *limitedNode {
	n := &limitedNode{server: StartMemory(t), db: source{took: query}}
	n.client = Open(t, OptionsFor(n.server))
	n.server.SetLatency(time.Millisecond / 2)
	return n
}

func (n *limitedNode) count(delta int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.running += delta
	n.peak = max(n.peak, n.running)
}

func (n *limitedNode) load(ctx context.Context, key string) (string, error) {
	n.count(1)
	defer n.count(-1)
	return n.db.load(ctx, key)
}

func (n *limitedNode) items(t *testing.T) getter {
	return NewCache(t, n.client, nearcache.Config[string]{Load: n.load, MaxConcurrentLoads: slots})
}

func (n *limitedNode) pages(t *testing.T, limit int, compute func(context.Context, string) (string, error)) getter {
	config := derived.Config[string, string]{Name: "pages", Compute: compute, MaxConcurrentComputations: limit}
	config.Timeout = n.outerTimeout
	pages, err := derived.New(n.client, config)
	Check(t, err)
	return pages
}

func readerOf(cache getter) func(context.Context, string) (string, error) {
	return func(ctx context.Context, key string) (string, error) { return cache.Get(ctx, key) }
}

// limitedCaches are the ways in which a request meets a limit.
var limitedCaches = map[string]func(*limitedNode, *testing.T) getter{
	"loads":        (*limitedNode).items,
	"computations": func(n *limitedNode, t *testing.T) getter { return n.pages(t, slots, n.load) },
	"loads of a Compute": func(n *limitedNode, t *testing.T) getter {
		return n.pages(t, 0, readerOf(n.items(t)))
	},
	"loads of a loader": func(n *limitedNode, t *testing.T) getter {
		outer := nearcache.Config[string]{Name: "outer", Prefix: Prefix + "outer:", Load: readerOf(
			NewCache(t, n.client, nearcache.Config[string]{
				Prefix: Prefix + "inner:", Load: n.load, MaxConcurrentLoads: slots,
			}))}
		outer.LoadTimeout = n.outerTimeout
		return NewCache(t, n.client, outer)
	},
}

// A demand is a steady stream of reads of new keys, with a deadline of 1 s.
type demand struct {
	name      string // makes the keys differ from those of another demand
	perSecond int
	lasts     time.Duration
}

// run returns the percentage of the reads that have failed. The first five seconds of a longer demand do not count.
func (d demand) run(t *testing.T, cache getter) (failedPercent int) {
	reads := d.perSecond * int(cmp.Or(d.lasts, 15*time.Second)/time.Second)
	errs := make([]error, reads)
	var reading sync.WaitGroup
	for i := range reads {
		reading.Go(func() { _, errs[i] = cache.Get(within(t, time.Second), d.name+strconv.Itoa(i)) })
		time.Sleep(time.Second / time.Duration(d.perSecond))
	}
	reading.Wait()
	if warmUp := 5 * d.perSecond; reads > warmUp {
		errs = errs[warmUp:]
	}
	failed := 0
	for _, err := range errs {
		if err != nil {
			failed++
		}
	}
	return (100*failed + len(errs) - 1) / len(errs)
}

// The slots allow 50 queries a second, and 70 are wanted. So 29 % of the reads must fail.
// As in a pool, a few more fail because their lot is drawn too late.
func TestOverloadFailsOnlyTheExcess(t *testing.T) {
	for name, open := range limitedCaches {
		for _, redis := range []string{"healthy", "down"} {
			RunVirtual(t, name+"/"+redis, func(t *testing.T) {
				n := newLimitedNode(t, 200*time.Millisecond)
				cache := open(n, t)
				if redis == "down" {
					n.server.Kill()
				}
				const allowed = 39
				if failed := (demand{perSecond: 70}).run(t, cache); failed > allowed {
					t.Errorf("%d %% of the reads failed, want at most %d %%", failed, allowed)
				}
				if failed := (demand{name: "calm", perSecond: 45, lasts: 3 * time.Second}).run(t, cache); failed > 0 {
					t.Errorf("%d %% of the reads failed after the overload", failed)
				}
				if n.peak > slots {
					t.Errorf("%d loads ran at once under a limit of %d", n.peak, slots)
				}
			})
		}
	}
}

// A slow period leaves nothing behind that could fail a burst that fits.
func TestBurstFitsAfterASlowPeriod(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newLimitedNode(t, 950*time.Millisecond)
		cache := n.items(t)
		for _, key := range Numbered("slow", 20) {
			Check(t, errorOf(cache.Get(within(t, time.Second), key)))
		}
		n.db.took = 100 * time.Millisecond
		var reading sync.WaitGroup
		for _, key := range Numbered("burst", 9*slots) {
			reading.Go(func() {
				if _, err := cache.Get(within(t, time.Second), key); err != nil {
					t.Error(err)
				}
			})
		}
		reading.Wait()
	})
}

// A job's slow loads share the slots with a request's quick load. The request is first in the queue, and has time.
func TestSlowLoadsOfAJobDoNotMakeARequestLookLate(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		slow, quick := &source{took: 300 * time.Millisecond}, &source{took: 10 * time.Millisecond}
		config := nearcache.Config[string]{Load: slowOrFast(slow, quick), MaxConcurrentLoads: 1}
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), config)
		for _, key := range Numbered("slow", 30) {
			Check(t, errorOf(cache.Get(within(t, 10*time.Second), key)))
		}
		running := Reading(within(t, 10*time.Second), cache, "slow and running")
		time.Sleep(200 * time.Millisecond)
		request := Reading(within(t, 300*time.Millisecond), cache, "quick")
		time.Sleep(10 * time.Millisecond)
		queued := Reading(within(t, 10*time.Second), cache, "slow and queued")
		for _, answer := range []<-chan Answer{running, request, queued} {
			Check(t, (<-answer).Err)
		}
	})
}

// As in a pool, the reader waits until its lot is drawn. That takes 1.5 s on average.
func TestReaderWithoutADeadlineIsAnsweredDuringAnOverload(t *testing.T) {
	for name, open := range limitedCaches {
		RunVirtual(t, name, func(t *testing.T) {
			n := newLimitedNode(t, 200*time.Millisecond)
			n.outerTimeout = time.Minute // the wait counts against it
			cache := open(n, t)
			var overload sync.WaitGroup
			defer overload.Wait()
			overload.Go(func() { demand{perSecond: 100, lasts: 20 * time.Second}.run(t, cache) })
			time.Sleep(4 * time.Second)
			began := time.Now()
			Check(t, errorOf(cache.Get(t.Context(), "patient")))
			if took := time.Since(began); took > 15*time.Second {
				t.Errorf("the read took %v, so later readers have starved it", took)
			}
		})
	}
}

// The database is almost idle, but ten slots allow only 50 round trips for leases a second.
func TestSlowRedisDoesNotUseUpTheSlots(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newLimitedNode(t, 5*time.Millisecond)
		cache := n.items(t)
		n.server.SetLatency(100 * time.Millisecond)
		if failed := (demand{perSecond: 70}).run(t, cache); failed > 1 {
			t.Errorf("%d %% of the reads failed, want at most 1 %%", failed)
		}
		if n.peak > slots {
			t.Errorf("%d loads ran at once under a limit of %d", n.peak, slots)
		}
		size := n.server.Do(t, "DBSIZE")
		stored, err := size.AsInt64()
		Check(t, err)
		if reads := int64(70 * 15); stored < reads/3 {
			t.Errorf("only %d of %d items have reached Redis", stored, reads)
		}
	})
}

// In a burst, all slots ask for their leases at once, and many readers are late. A healthy Redis still gets each item.
func TestLateReadersKeepTheirLeasesOnAHealthyRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newLimitedNode(t, 100*time.Millisecond)
		cache := n.items(t)
		keys := Numbered("", 9*slots)
		var reading sync.WaitGroup
		for _, key := range keys {
			reading.Go(func() { _, _ = cache.Get(within(t, time.Second), key) })
		}
		reading.Wait()
		for _, key := range keys {
			Check(t, errorOf(cache.Get(t.Context(), key)))
		}
		if queries := n.db.queries.Load(); queries != int64(len(keys)) {
			t.Errorf("%d items took %d queries", len(keys), queries)
		}
	})
}
