package overload_test

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A source counts its queries, which obey their context.
type source struct {
	took             time.Duration
	queries, running atomic.Int64
}

func (s *source) load(ctx context.Context, key string) (string, error) {
	s.queries.Add(1)
	s.running.Add(1)
	defer s.running.Add(-1)
	return key, background.Pause(ctx, s.took)
}

func (s *source) loadMany(ctx context.Context, keys []string) (map[string]string, error) {
	if _, err := s.load(ctx, ""); err != nil {
		return nil, err
	}
	rows := make(map[string]string)
	for _, key := range keys {
		rows[key] = key
	}
	return rows, nil
}

type getter interface {
	Get(context.Context, string, ...nearcache.ReadOption) (string, error)
}

func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

func errorOf[V any](_ V, err error) error { return err }

func TestFewLoadsGoOnWithoutReaders(t *testing.T) {
	for _, name := range []string{"typed", "derived"} {
		RunVirtual(t, name, func(t *testing.T) {
			db, client := &source{took: 3 * time.Second}, Open(t, OptionsFor(StartMemory(t)))
			items := StringCache(t, client, db.load)
			var cache getter = items
			if name == "derived" {
				pages, err := derived.New(client, derived.Config[string, string]{
					Name: "pages", Compute: func(ctx context.Context, key string) (string, error) { return items.Get(ctx, key) },
				})
				Check(t, err)
				cache = pages
			}
			var patient sync.WaitGroup
			for _, key := range Numbered("", 50) {
				if key == "40" {
					patient.Go(func() {
						time.Sleep(time.Millisecond)
						Check(t, errorOf(cache.Get(t.Context(), key)))
					})
				}
				Mentions(t, errorOf(cache.Get(within(t, 10*time.Millisecond), key)), "deadline")
			}
			time.Sleep(time.Second)
			if n, most := db.running.Load(), map[string]int64{"typed": 3, "derived": 5}[name]; n > most {
				t.Errorf("%d loads run for one reader", n)
			}
			patient.Wait()
			Check(t, errorOf(cache.Get(within(t, 10*time.Millisecond), "0")))
			if n := db.queries.Load(); n != 50 {
				t.Errorf("50 items took %d queries", n)
			}
		})
	}
}

func TestLoadWhoseResultNothingKeepsIsCancelled(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server := &source{took: 4 * time.Second}, StartMemory(t)
		client := Open(t, OptionsFor(server))
		cache := StringCache(t, client, db.load)
		server.Kill()
		AwaitDown(t, client)
		Mentions(t, errorOf(cache.Get(within(t, 100*time.Millisecond), "k")), "deadline")
		time.Sleep(client.MaxStaleness())
		if db.queries.Load() != 1 || db.running.Load() != 0 {
			t.Errorf("%d of %d loads still run", db.running.Load(), db.queries.Load())
		}
	})
}

func TestDeadNodesLeaseFailsNoRead(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server := &source{took: 100 * time.Millisecond}, StartMemory(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{LoadMany: db.loadMany})
		keys := Numbered("", 20)
		for _, key := range append(keys, "single", "patient") {
			server.Do(t, "SET", Prefix+key, l2.NewLease(""), "PX", "6000")
		}
		server.Do(t, "SET", Prefix+"written", l2.NewWriteMarker(""), "PX", "6000")
		began := time.Now()
		var readers sync.WaitGroup
		for range 25 {
			readers.Go(func() { Check(t, errorOf(cache.Get(within(t, time.Second), "single"))) })
			time.Sleep(50 * time.Millisecond)
		}
		readers.Wait()
		if items, err := cache.GetMany(within(t, time.Second), keys); len(items) != len(keys) || db.queries.Load() != 2 {
			t.Errorf("%d items after %d queries: %v", len(items), db.queries.Load(), err)
		}
		Mentions(t, errorOf(cache.Get(within(t, time.Second), "written")), "deadline")
		Check(t, errorOf(cache.Get(t.Context(), "patient")))
		if took := time.Since(began); took < 6*time.Second-time.Millisecond {
			t.Errorf("a reader without a deadline waited only %v", took)
		}
	})
}

// Each read with Fresh has its own flight, and so its own hedge.
func TestHedgesThatQueueShareOneLoad(t *testing.T) {
	for name, result := range map[string]error{"value": nil, "absence": nearcache.ErrNotFound, "failure": io.EOF} {
		RunVirtual(t, name, func(t *testing.T) {
			db, slow, server := &source{took: 100 * time.Millisecond}, &source{took: 600 * time.Millisecond}, StartMemory(t)
			cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{
				MaxConcurrentLoads: 1,
				Load: func(ctx context.Context, key string) (string, error) {
					if key == "slow" {
						return slow.load(ctx, key)
					}
					value, err := db.load(ctx, key)
					return value, cmp.Or(err, result)
				},
			})
			server.Do(t, "SET", Prefix+"k", l2.NewLease(""), "PX", "6000")
			var readers sync.WaitGroup
			readers.Go(func() { Check(t, errorOf(cache.Get(t.Context(), "slow"))) })
			for range 10 {
				readers.Go(func() {
					if _, err := cache.Get(within(t, time.Second), "k", nearcache.Fresh()); !errors.Is(err, result) {
						t.Errorf("got %v, want %v", err, result)
					}
				})
				time.Sleep(5 * time.Millisecond)
			}
			readers.Wait()
			if n := db.queries.Load(); n != 1 {
				t.Errorf("%d queries, want 1", n)
			}
		})
	}
}

func TestReaderStillTakesTheResultOfALiveNode(t *testing.T) {
	for took, queries := range map[time.Duration]int64{400 * time.Millisecond: 1, 800 * time.Millisecond: 2} {
		RunVirtual(t, took.String(), func(t *testing.T) {
			db, server := &source{took: took}, StartMemory(t)
			var readers sync.WaitGroup
			for range 2 {
				cache := StringCache(t, Open(t, OptionsFor(server)), db.load)
				readers.Go(func() { Check(t, errorOf(cache.Get(within(t, time.Second), "k"))) })
			}
			readers.Wait()
			if n := db.queries.Load(); n != queries {
				t.Errorf("%d queries, want %d", n, queries)
			}
		})
	}
}

func TestLoadsThatCannotBeCancelledStillFillTheCache(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := &source{took: time.Second}
		cache := StringCache(t, Open(t, OptionsFor(StartMemory(t))), func(_ context.Context, key string) (string, error) {
			return db.load(t.Context(), key)
		})
		keys := Numbered("", 12)
		Mentions(t, errorOf(cache.GetMany(within(t, 10*time.Millisecond), keys)), "deadline")
		time.Sleep(2 * time.Second)
		Check(t, errorOf(cache.GetMany(within(t, 10*time.Millisecond), keys)))
	})
}

func TestBusyItemLoadsOncePerBoundInAnOutage(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server := &source{took: 100 * time.Millisecond}, StartMemory(t)
		client := Open(t, OptionsFor(server))
		cache := StringCache(t, client, db.load)
		server.Kill()
		AwaitDown(t, client)
		var readers sync.WaitGroup
		for range 300 {
			readers.Go(func() { Want(t, cache, "k", "k") })
			time.Sleep(10 * time.Millisecond)
		}
		readers.Wait()
		if n := db.queries.Load(); n < 3 || n > 4 {
			t.Errorf("%d queries in three seconds", n)
		}
	})
}

func TestOverdueLoad(t *testing.T) {
	for name, test := range map[string]struct {
		later                time.Duration // how long the item's further queries take
		maxFailures, queries int64
	}{
		"one query hangs":  {later: 10 * time.Millisecond, maxFailures: 2, queries: 3},
		"the item is slow": {later: 3 * time.Second, maxFailures: 28, queries: 2},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var queries, failures atomic.Int64
			load := func(ctx context.Context, key string) (string, error) {
				switch {
				case key == "fast":
					return key, nil
				case queries.Add(1) == 1:
					return key, background.Pause(ctx, 3*time.Second)
				}
				return key, background.Pause(ctx, test.later)
			}
			cache := StringCache(t, Open(t, OptionsFor(StartMemory(t))), load)
			Want(t, cache, "fast", "fast")
			var readers sync.WaitGroup
			for range 40 {
				readers.Go(func() {
					if errorOf(cache.Get(within(t, 300*time.Millisecond), "k")) != nil {
						failures.Add(1)
					}
				})
				time.Sleep(100 * time.Millisecond)
			}
			readers.Wait()
			if failures.Load() > test.maxFailures || queries.Load() != test.queries {
				t.Errorf("%d reads failed after %d queries", failures.Load(), queries.Load())
			}
		})
	}
}
