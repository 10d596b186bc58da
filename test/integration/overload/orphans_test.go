package overload_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	slowItemAdvice = "raise Config.MaxOrphanedLoads"
	limitIsOff     = "Config.MaxOrphanedLoads no longer applies"
)

// A partlySick is a node whose source is fast, except for the keys that begin with "slow".
type partlySick struct {
	*nearcache.Cache[string]
	client *nearcache.Client
	slow   *source
	log    *Logs
}

func newPartlySick(t *testing.T, slowLoad time.Duration, config nearcache.Config[string]) partlySick {
	n := partlySick{slow: &source{took: slowLoad}, log: new(Logs)}
	options := OptionsFor(StartMemory(t))
	options.Logger = n.log.Logger()
	n.client = Open(t, options)
	config.Load = slowOrFast(n.slow, &source{took: 20 * ms})
	n.Cache = NewCache(t, n.client, config)
	return n
}

func (s *source) wantRunning(t *testing.T, loads int64) {
	t.Helper()
	synctest.Wait()
	if got := s.running.Load(); got != loads {
		t.Errorf("%d loads run, want %d", got, loads)
	}
}

func TestOnlyTheOldestOrphansGoOn(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newPartlySick(t, time.Second, nearcache.Config[string]{})
		keys := Numbered("slow", 6)
		var readers sync.WaitGroup
		for i, key := range keys { // the first reader leaves last
			readers.Go(func() { Mentions(t, errorOf(n.Get(within(t, time.Duration(20-2*i)*ms), key)), "deadline") })
			time.Sleep(ms)
		}
		readers.Wait()
		n.slow.wantRunning(t, 2)
		time.Sleep(time.Second)
		for _, key := range keys[:2] {
			Check(t, errorOf(n.Get(within(t, 10*ms), key)))
		}
		if shed, logged := StatsOf(n.client).LoadsShed, strings.Count(n.log.String(), slowItemAdvice); shed != 4 || logged != 1 {
			t.Errorf("%d loads were shed, and the advice was logged %d times; want 4 and 1", shed, logged)
		}
	})
}

// A higher limit would not help loads that never succeed.
func TestHangingOrphansCauseNoAdvice(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newPartlySick(t, time.Hour, nearcache.Config[string]{})
		for range 3 { // the same keys again
			giveUpOn(t, n, Numbered("slow", 10))
			time.Sleep(50 * ms)
			n.slow.wantRunning(t, 2)
		}
		time.Sleep(nearcache.DefaultLoadTimeout)
		if strings.Contains(n.log.String(), slowItemAdvice) {
			t.Error(n.log)
		}
	})
}

func TestLoadsWithReadersDoNotCountAsOrphans(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newPartlySick(t, time.Second, nearcache.Config[string]{})
		var readers sync.WaitGroup
		for _, key := range Numbered("slow", 10) {
			giveUpOn(t, n, []string{key})
			readers.Go(func() { Want(t, n.Cache, key, key) })
		}
		readers.Wait()
		if queries := n.slow.queries.Load(); queries != 10 || strings.Contains(n.log.String(), slowItemAdvice) {
			t.Errorf("10 items took %d queries:\n%s", queries, n.log)
		}
	})
}

func TestHangingTenantLeavesASlotFree(t *testing.T) {
	for _, slots := range []int{1, 2, 3, 8} {
		for _, limit := range []int{0, 100} {
			RunVirtual(t, fmt.Sprint(slots, "/", limit), func(t *testing.T) {
				config := nearcache.Config[string]{MaxConcurrentLoads: slots, MaxOrphanedLoads: limit}
				n := newPartlySick(t, time.Hour, config)
				for _, key := range Numbered("", 20) {
					Mentions(t, errorOf(n.Get(within(t, 100*ms), "slow"+key)), "deadline")
					Check(t, errorOf(n.Get(within(t, 25*ms), key)))
				}
			})
		}
	}
}

// If an orphan always gave up the only slot, a slow item would never reach the cache.
func TestSlowItemKeepsAnOnlySlotThatNobodyNeeds(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newPartlySick(t, time.Second, nearcache.Config[string]{MaxConcurrentLoads: 1})
		giveUpOn(t, n, []string{"slow"})
		time.Sleep(time.Second)
		Check(t, errorOf(n.Get(within(t, 10*ms), "slow")))
	})
}

// setDue stores slow items, and waits until their refreshes are due.
func (n partlySick) setDue(t *testing.T) (keys []string) {
	keys = Numbered("slow", 10)
	for _, key := range keys {
		Check(t, n.Set(t.Context(), key, "old"))
	}
	time.Sleep(40 * time.Second)
	return keys
}

func TestLimitNeitherCountsNorCancelsRefreshes(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newPartlySick(t, 3*time.Second, nearcache.Config[string]{TTL: time.Minute, DetachedRefresh: true, RefreshAhead: 0.5})
		Want(t, n.Cache, "quick", "quick")
		keys, cold := n.setDue(t), Numbered("slow and cold", 2)
		for _, key := range keys {
			Check(t, errorOf(n.Get(within(t, 100*ms), key)))
		}
		giveUpOn(t, n, cold)
		time.Sleep(4 * time.Second)
		for _, key := range append(keys, cold...) {
			if got, err := n.Get(within(t, 10*ms), key); got != key {
				t.Errorf("%s: got %q, %v", key, got, err)
			}
		}
	})
}

// Nothing else limits refreshes, so the manual advises MaxConcurrentLoads.
func TestMaxConcurrentLoadsLimitsHangingRefreshes(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newPartlySick(t, time.Hour, nearcache.Config[string]{TTL: time.Minute, DetachedRefresh: true, RefreshAhead: 0.5, MaxConcurrentLoads: 4})
		for _, key := range n.setDue(t) {
			Check(t, errorOf(n.Get(within(t, 100*ms), key)))
		}
		time.Sleep(3 * time.Second)
		n.slow.wantRunning(t, 3) // the fourth slot is left to readers
	})
}

// direct returns a typed or a derived cache that calls load itself.
func direct(t *testing.T, kind string, load func(context.Context, string) (string, error)) (getter, *Logs) {
	options, log := OptionsFor(StartMemory(t)), new(Logs)
	options.Logger = log.Logger()
	return onClient(t, Open(t, options), kind, load), log
}

func onClient(t *testing.T, client *nearcache.Client, kind string, load func(context.Context, string) (string, error)) getter {
	if kind == "typed" {
		return StringCache(t, client, load)
	}
	pages, err := derived.New(client, derived.Config[string, string]{Name: "pages", Compute: load})
	Check(t, err)
	return pages
}

var kinds = []string{"typed", "derived"}

func TestLimitDoesNotDependOnEarlierLoads(t *testing.T) {
	histories := map[string][]time.Duration{"none": nil, "quick": {ms}, "slow": {3 * time.Second}}
	for _, kind := range kinds {
		for name, history := range histories {
			RunVirtual(t, kind+"/"+name, func(t *testing.T) {
				db := new(source)
				cache, _ := direct(t, kind, db.load)
				for _, db.took = range history {
					Check(t, errorOf(cache.Get(t.Context(), "earlier")))
				}
				db.took = 3 * time.Second
				giveUpOn(t, cache, Numbered("", 10))
				db.wantRunning(t, 2)
			})
		}
	}
}

func TestCancelledReaderCountsForHalfASecond(t *testing.T) {
	for _, kind := range kinds {
		for timeout, counts := range map[time.Duration]time.Duration{time.Hour: 500 * ms, 200 * ms: 200 * ms} {
			RunVirtual(t, fmt.Sprint(kind, "/", timeout), func(t *testing.T) {
				db := &source{took: time.Second}
				cache, _ := direct(t, kind, db.load)
				request, disconnect := context.WithTimeout(t.Context(), timeout)
				time.AfterFunc(50*ms, disconnect)
				for _, key := range Numbered("", 6) {
					go func() { Mentions(t, errorOf(cache.Get(request, key)), "canceled") }()
				}
				time.Sleep(counts - ms)
				db.wantRunning(t, 6)
				time.Sleep(2 * ms)
				db.wantRunning(t, 2)
			})
		}
	}
}

func TestUnrelatedCancellationKeepsTheLimit(t *testing.T) {
	for _, kind := range kinds {
		RunVirtual(t, kind, func(t *testing.T) {
			db := &source{took: time.Second}
			cache, log := direct(t, kind, func(ctx context.Context, key string) (string, error) {
				if key == "cancelled" {
					return "", context.Canceled
				}
				return db.load(ctx, key)
			})
			Check(t, errorOf(cache.Get(t.Context(), "first")))
			db.took = 4 * time.Second
			for _, round := range []string{"before", "after"} {
				giveUpOn(t, cache, Numbered(round, 5))
				time.Sleep(3 * time.Second)
				db.wantRunning(t, 2)
				time.Sleep(time.Second)
				Mentions(t, errorOf(cache.Get(t.Context(), "cancelled")), "canceled")
			}
			if strings.Contains(log.String(), limitIsOff) {
				t.Error(log)
			}
		})
	}
}

func TestSharedQueryTurnsTheLimitOffAndSaysSo(t *testing.T) {
	for _, kind := range kinds {
		RunVirtual(t, kind, func(t *testing.T) {
			slow, shared := &source{took: time.Second}, &singleflight{source: source{took: 100 * ms}}
			cache, log := direct(t, kind, func(ctx context.Context, key string) (string, error) {
				if strings.HasPrefix(key, "slow") {
					return slow.load(ctx, key)
				}
				return shared.load(ctx, key)
			})
			giveUpOn(t, cache, Numbered("slow", 2))
			for _, round := range Numbered("", 3) {
				begin(t, func() { _, _ = cache.Get(within(t, 20*ms), "impatient"+round) })
				Check(t, errorOf(cache.Get(t.Context(), "patient"+round)))
			}
			if logged := strings.Count(log.String(), limitIsOff); logged != 1 || shared.cancelled != 1 {
				t.Errorf("%d queries were cancelled, and %d lines logged; want 1 and 1", shared.cancelled, logged)
			}
		})
	}
}

func TestScopeFromANestedLoadIsLoggedOnce(t *testing.T) {
	for _, kind := range kinds {
		RunVirtual(t, kind, func(t *testing.T) {
			inner := newPartlySick(t, ms, nearcache.Config[string]{RequestScoped: true})
			outer, log := direct(t, kind, func(ctx context.Context, key string) (string, error) { return inner.Get(ctx, key) })
			for _, key := range Numbered("", 3) {
				_, _ = outer.Get(t.Context(), key) // a derived value refuses the input of another client, after its load
			}
			const line = "has made this cache request-scoped"
			if strings.Count(log.String(), line) != 1 || strings.Contains(inner.log.String(), line) {
				t.Errorf("outer:\n%s\ninner:\n%s", log, inner.log)
			}
		})
	}
}

// Each load of a patient reader succeeds, however long the queue is.
func TestBacklogEndsBesideReadersWithoutDeadline(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		slow, began := incident{begins: time.Second}, time.Now()
		db := &pool{free: 4, next: func(int) int { return 0 }}
		db.took = func() time.Duration { return slow.queryTime(time.Since(began)) }
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{Load: db.load, LoadTimeout: time.Minute})
		var readers sync.WaitGroup
		for i, key := range Numbered("", 1200) {
			switch {
			case i%5 == 0:
				readers.Go(func() { Want(t, cache, key, key) })
			case time.Since(began) < slow.begins+incidentLasts+time.Second:
				readers.Go(func() { _, _ = cache.Get(within(t, 100*ms), key) })
			default:
				readers.Go(func() { Check(t, errorOf(cache.Get(within(t, 100*ms), key))) })
			}
			time.Sleep(6*ms + time.Microsecond)
		}
		readers.Wait()
	})
}

func TestComputationsThatShareQueriesAreShedOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := &singleflight{source: source{took: ms}}
		config := derived.Config[string, string]{Name: "pages", Compute: db.load}
		pages, err := derived.New(Open(t, OptionsFor(StartMemory(t))), config)
		Check(t, err)
		Check(t, errorOf(pages.Get(t.Context(), "usual")))
		db.took = 60 * ms
		var readers sync.WaitGroup
		for _, key := range Numbered("", 200) {
			readers.Go(func() { _, _ = pages.Get(within(t, 20*ms), key) })
			time.Sleep(2900 * time.Microsecond)
		}
		readers.Wait()
		time.Sleep(db.took)
		db.mu.Lock()
		defer db.mu.Unlock()
		if db.cancelled > 1 {
			t.Errorf("%d shared queries were cancelled", db.cancelled)
		}
	})
}

func TestNegativeLimitOfOrphansIsRefused(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, load := Open(t, OptionsFor(StartMemory(t))), new(source).load
		_, typed := nearcache.New(client, nearcache.Config[string]{Name: "a", Prefix: Prefix, MaxOrphanedLoads: -1})
		_, computed := derived.New(client, derived.Config[string, string]{Name: "b", Compute: load, MaxOrphanedLoads: -1})
		for _, err := range []error{typed, computed} {
			Mentions(t, err, "MaxOrphanedLoads", "0 for the default")
		}
	})
}
