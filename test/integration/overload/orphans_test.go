package overload_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const slowItemAdvice = "raise Config.MaxOrphanedLoads"

// A partlySick is a node whose source is fast, except for the keys that begin with "slow". It has seen a fast load.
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
	Want(t, n.Cache, "usual", "usual")
	return n
}

func (n partlySick) wantRunning(t *testing.T, loads int64) {
	t.Helper()
	if got := n.slow.running.Load(); got != loads {
		t.Errorf("%d slow loads run, want %d", got, loads)
	}
}

// The readers leave before their loads are overdue, and no further read follows.
func TestOnlyTheOldestOverdueOrphansGoOn(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newPartlySick(t, time.Second, nearcache.Config[string]{})
		keys := Numbered("slow", 6)
		var readers sync.WaitGroup
		for i, key := range keys { // the first reader leaves last
			readers.Go(func() { Mentions(t, errorOf(n.Get(within(t, time.Duration(20-2*i)*ms), key)), "deadline") })
			time.Sleep(ms)
		}
		readers.Wait()
		n.wantRunning(t, 6)
		time.Sleep(30 * ms)
		n.wantRunning(t, 2)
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
			n.wantRunning(t, 2)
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

// If an overdue orphan always gave up the only slot, a slow item would never reach the cache.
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

func TestHangingRefreshesBecomeOrphans(t *testing.T) {
	for name, test := range map[string]struct {
		timeout, after time.Duration
		detached       bool
	}{
		"after a second":       {timeout: 300 * ms, after: time.Second},
		"after a long timeout": {timeout: 3 * time.Second, after: 3 * time.Second},
		"with DetachedRefresh": {timeout: 3 * time.Second, after: 3 * time.Second, detached: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			config := nearcache.Config[string]{TTL: time.Minute, RefreshAhead: 0.5, DetachedRefresh: test.detached}
			n := newPartlySick(t, time.Hour, config)
			for _, key := range n.setDue(t) {
				Check(t, errorOf(n.Get(within(t, test.timeout), key)))
			}
			time.Sleep(test.after - 10*ms)
			n.wantRunning(t, 10)
			time.Sleep(20 * ms)
			n.wantRunning(t, 2)
		})
	}
}

func TestSlowRefreshesOfReadersWithoutDeadlineGoOn(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newPartlySick(t, time.Second, nearcache.Config[string]{TTL: time.Minute, RefreshAhead: 0.5})
		keys := n.setDue(t)
		for _, key := range keys {
			Check(t, errorOf(n.Get(t.Context(), key)))
		}
		time.Sleep(2 * time.Second)
		for _, key := range keys {
			Want(t, n.Cache, key, key)
		}
	})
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
