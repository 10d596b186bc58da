package overload_test

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestLoadLeavesTheQueueWithItsLastReader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := &source{took: 4 * time.Second}
		config := nearcache.Config[string]{Name: "items", Load: db.load, MaxConcurrentLoads: 1}
		client := Open(t, OptionsFor(StartMemory(t)))
		cache := NewCache(t, client, config)
		running := Reading(t.Context(), cache, "running")
		var readers []<-chan Answer
		for _, timeout := range []time.Duration{time.Second, 2 * time.Second} {
			time.Sleep(10 * time.Millisecond)
			readers = append(readers, Reading(within(t, timeout), cache, "queued"))
		}
		for i, want := range []int{1, 0} {
			<-readers[i]
			synctest.Wait()
			if got := client.Stats().Caches["items"].LoadsQueued; got != want {
				t.Errorf("%d loads are queued after reader %d has left, want %d", got, i, want)
			}
		}
		Check(t, (<-running).Err)
	})
}

// An item takes 2 s, and its reader leaves after 1 s.
func TestOnlyAHopelessLoadEndsWithItsReader(t *testing.T) {
	for name, c := range map[string]struct {
		waits      time.Duration // for its slot
		others     int           // loads that queue after it; the first of them gets the other slot
		maxOrphans int
		cached     bool
	}{
		"hopeless":          {waits: 700 * time.Millisecond, others: 2},
		"only slow":         {waits: 300 * time.Millisecond, others: 2, cached: true},
		"nobody else waits": {waits: 700 * time.Millisecond, others: 1, cached: true},
		"a raised limit":    {waits: 700 * time.Millisecond, others: 2, maxOrphans: 3, cached: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[string]{
				Load:               slowOrFast(&source{took: 2 * time.Second}, &source{took: c.waits}),
				MaxConcurrentLoads: 2, MaxOrphanedLoads: c.maxOrphans,
			})
			Reading(t.Context(), cache, "first")
			Reading(t.Context(), cache, "second")
			time.Sleep(10 * time.Millisecond)
			Reading(within(t, time.Second), cache, "slow item")
			time.Sleep(10 * time.Millisecond)
			for _, key := range Numbered("slow", c.others) {
				Reading(t.Context(), cache, key)
			}
			time.Sleep(10 * time.Second)
			if _, err := cache.Get(t.Context(), "slow item", nearcache.NoLoad()); (err == nil) != c.cached {
				t.Errorf("got %v, want cached = %t", err, c.cached)
			}
		})
	}
}

// A higher MaxOrphanedLoads would only keep the hopeless load running.
func TestHopelessLoadCausesNoAdvice(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newPartlySick(t, time.Second, nearcache.Config[string]{MaxConcurrentLoads: 1})
		for _, key := range Numbered("slow", 3) { // the second gets its slot after 1 s, and the third waits
			Reading(within(t, 1500*ms), n.Cache, key)
			time.Sleep(10 * ms)
		}
		time.Sleep(time.Minute)
		if shed := StatsOf(n.client).LoadsShed; shed == 0 {
			t.Error("no load was hopeless")
		}
		Mentions(t, errorOf(n.Get(within(t, 500*ms), "slow item")), "deadline")
		time.Sleep(time.Second)
		Check(t, errorOf(n.Get(t.Context(), "slow item", nearcache.NoLoad())))
		if strings.Contains(n.log.String(), slowItemAdvice) {
			t.Error("the log advises a higher limit, although the limit has cancelled nothing")
		}
	})
}

func TestWarmKeepsItsLeasesInALosingQueue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newLimitedNode(t, 10*ms)
		cache := NewCache(t, n.client, nearcache.Config[string]{Load: n.load, MaxConcurrentLoads: 4})
		n.server.SetLatency(60 * ms)
		keys := Numbered("", 200)
		var request sync.WaitGroup
		request.Go(func() {
			time.Sleep(time.Second)
			_, _ = cache.Get(within(t, 300*ms), "request")
		})
		Check(t, cache.Warm(t.Context(), slices.Values(keys), nearcache.BulkOptions{}))
		request.Wait()
		Check(t, errorOf(cache.GetMany(t.Context(), keys, nearcache.NoLoad())))
	})
}
