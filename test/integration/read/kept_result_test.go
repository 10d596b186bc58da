package read_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// While Redis fails, the loads of strict reads overlap without a pause. Default reads get the last result meanwhile.
func TestStrictReadsDelayNoDefaultReadInAnOutage(t *testing.T) {
	outages := map[string]func(*Memory){
		"down":   (*Memory).Kill,
		"frozen": func(server *Memory) { server.Freeze(memory.All) },
		"full":   func(server *Memory) { server.Server.SetFull(true) },
	}
	for outage, begin := range outages {
		for _, strict := range []string{"Fresh", "nested"} {
			RunVirtual(t, outage+"/"+strict, func(t *testing.T) {
				server := StartMemory(t)
				defer server.Freeze(memory.None)
				server.SetLatency(time.Millisecond / 2)
				client := Open(t, OptionsFor(server))
				var row, newest, waited atomic.Int64
				items := NewCache(t, client, nearcache.Config[int64]{
					Name: "items", Prefix: Prefix + "item:",
					Load: func(context.Context, string) (int64, error) {
						defer time.Sleep(50 * time.Millisecond)
						return row.Load(), nil
					},
				})
				pages := NewCache(t, client, nearcache.Config[int64]{
					Name: "pages", Prefix: Prefix + "page:",
					Load: func(ctx context.Context, _ string) (int64, error) { return items.Get(ctx, "k") },
				})
				var mu sync.Mutex
				expect := func(least, got int64) {
					mu.Lock()
					defer mu.Unlock()
					newest.Store(max(newest.Load(), got))
					if got < least {
						t.Errorf("a read has returned version %d, and needs %d", got, least)
					}
				}
				begin(server)
				time.Sleep(5 * time.Second)
				Get(t, items, "k")

				const reads = 150
				var reading sync.WaitGroup
				for i := range reads {
					committed := row.Add(1)
					time.Sleep(20 * time.Millisecond)
					reading.Go(func() {
						if strict == "Fresh" {
							expect(committed, Get(t, items, "k", nearcache.Fresh()))
						} else {
							expect(committed, Get(t, pages, strconv.Itoa(i)))
						}
					})
					reading.Go(func() {
						began := time.Now()
						expect(newest.Load(), Get(t, items, "k"))
						if time.Since(began) > 0 {
							waited.Add(1)
						}
					})
				}
				reading.Wait()
				if waited.Load() > reads/10 {
					t.Errorf("%d of %d default reads have waited", waited.Load(), reads)
				}
			})
		}
	}
}

// A strict read gets a result that L1 cannot cache. The last load's result must then answer no later read.
func TestNewerResultEndsTheKeptOne(t *testing.T) {
	start := func(t *testing.T, laterLoads error) (*Memory, *nearcache.Cache[string]) {
		server := StartMemory(t)
		var loads atomic.Int64
		options := OptionsFor(server)
		options.MaxStaleness = 10 * time.Second
		cache := StringCache(t, Open(t, options), func(context.Context, string) (string, error) {
			if loads.Add(1) == 1 {
				return "old", nil
			}
			return "", laterLoads
		})
		server.Kill()
		time.Sleep(time.Second)
		Want(t, cache, "k", "old")
		time.Sleep(time.Millisecond)
		return server, cache
	}
	RunVirtual(t, "not found", func(t *testing.T) {
		_, cache := start(t, nearcache.ErrNotFound)
		_, strictErr := cache.Get(t.Context(), "k", nearcache.Fresh())
		_, err := cache.Get(t.Context(), "k")
		if !errors.Is(strictErr, nearcache.ErrNotFound) || !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("%v, and then %v", strictErr, err)
		}
	})
	RunVirtual(t, "fetched before tracking is back", func(t *testing.T) {
		server, cache := start(t, errors.New("the database is down"))
		server.Do(t, "SET", Prefix+"k", "new")
		server.Refuse(memory.Links)
		Eventually(t, "Redis answers", func() bool {
			_, err := cache.Get(t.Context(), "k", nearcache.Fresh(), nearcache.NoLoad())
			return err == nil
		})
		Want(t, cache, "k", "new", nearcache.Fresh())
		Want(t, cache, "k", "new")
	})
	RunVirtual(t, "a failure is no result", func(t *testing.T) {
		_, cache := start(t, errors.New("the database is down"))
		if _, err := cache.Get(t.Context(), "k", nearcache.Fresh()); err == nil {
			t.Error("a strict read has got the old result")
		}
		Want(t, cache, "k", "old")
	})
}
