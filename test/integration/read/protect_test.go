package read_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// query is how long a loader takes in these tests.
const query = 40 * time.Millisecond

var errSource = errors.New("the database is away")

// A result that is not stored does not make the readers of a fleet load in single file.
func TestNoConvoy(t *testing.T) {
	t.Parallel()
	for name, outcome := range map[string]error{"absent": nearcache.ErrNotFound, "failing": errSource} {
		RunVirtual(t, name, func(t *testing.T) {
			const nodes, readers = 5, 1000
			server := StartRedis(t)
			var caches []*nearcache.Cache[string]
			for range nodes {
				caches = append(caches, StringCache(t, Open(t, OptionsFor(server)), func(context.Context, string) (string, error) {
					time.Sleep(query)
					return "", outcome
				}))
			}
			took := make([]time.Duration, readers)
			var reading sync.WaitGroup
			for i := range readers {
				reading.Go(func() {
					time.Sleep(time.Duration(i) * 200 * time.Microsecond) // they arrive during five loads
					began := time.Now()
					if _, err := caches[i%nodes].Get(t.Context(), "k"); !errors.Is(err, outcome) {
						t.Error(err)
					}
					took[i] = time.Since(began)
				})
			}
			reading.Wait()
			if slices.Sort(took); took[readers*99/100] > 3*query {
				t.Errorf("p99 is %v, and a load takes %v", took[readers*99/100], query)
			}
		})
	}
}

// While Redis hangs, a read ends at its deadline, and FailSafe answers before it.
func TestDeadlineWhileRedisHangs(t *testing.T) {
	t.Parallel()
	// The deadline is shorter than a tenth of RemoteTimeout, after which a hedged load could answer.
	const deadline, slack = 80 * time.Millisecond, 10 * time.Millisecond
	for name, test := range map[string]struct {
		failSafe nearcache.FailSafe
		within   time.Duration
		err      error
	}{
		"no FailSafe": {within: deadline + slack, err: context.DeadlineExceeded},
		"FailSafe":    {failSafe: nearcache.FailSafe{MaxAge: time.Hour}, within: deadline},
		"SoftTimeout": {failSafe: nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: deadline / 2}, within: deadline/2 + slack},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartRedis(t)
			client := Open(t, OptionsFor(server))
			cache := NewCache(t, client, nearcache.Config[string]{Load: Always("v"), FailSafe: test.failSafe})
			Want(t, cache, "k", "v")
			server.Do(t, "DEL", Prefix+"k")
			Fence(t, client)
			Check(t, server.Pause())
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			began := time.Now()
			value, err := cache.Get(ctx, "k")
			if took := time.Since(began); !errors.Is(err, test.err) || err == nil && value != "v" || took > test.within {
				t.Errorf("%q, %v after %v", value, err, took)
			}
			Check(t, server.Resume())
		})
	}
}

// A loader that ignores its context is abandoned, counted and logged. The key loads again, and the late result is discarded.
func TestStuckLoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, log, stuck := StartRedis(t), new(Logs), NewCheckpoint(t)
		options := OptionsFor(server)
		options.Logger = log.Logger()
		client := Open(t, options)
		source := NewSource(map[string]string{"k": "late"})
		cache := StringCache(t, client, func(ctx context.Context, key string) (string, error) {
			defer stuck.Pass()
			return source.Load(ctx, key)
		})
		stuck.Arm()
		if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the reader of the stuck load: %v", err)
		}
		if n := StatsOf(client); n.LoadsAbandoned != 1 || n.LoadsStuck != 1 || !strings.Contains(log.String(), "abandoned") {
			t.Errorf("%+v\n%s", n, log)
		}
		source.Set("k", "new")
		Want(t, cache, "k", "new")
		stuck.Release()
		time.Sleep(time.Second)
		Want(t, cache, "k", "new")
		Want(t, cache, "k", "new", nearcache.BypassL1)
		if n := StatsOf(client); n.LoadsAbandoned != 1 || n.LoadsStuck != 0 {
			t.Errorf("after the loader has returned: %+v", n)
		}
	})
}

// Items that become due together are refreshed with at most twice the LoadMany calls of their cold read.
func refreshesInBatches(t *testing.T, items int) {
	var calls, loaded atomic.Int64
	cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), nearcache.Config[string]{
		Codec: nearcache.String(), TTL: 20 * time.Second, DetachedRefresh: true, RefreshAhead: 0.5,
		LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
			calls.Add(1)
			loaded.Add(int64(len(keys)))
			time.Sleep(query)
			values := make(map[string]string)
			for _, key := range keys {
				values[key] = "v"
			}
			return values, nil
		},
	})
	keys := Numbered("k", items)
	read := func(wait time.Duration) {
		if got, err := cache.GetMany(t.Context(), keys); len(got) != items || err != nil {
			t.Fatalf("%d items, %.200v", len(got), err)
		}
		time.Sleep(wait)
	}
	read(12 * time.Second)
	cold := calls.Swap(0)
	loaded.Store(0)
	read(5 * time.Second)
	if calls.Load() > 2*cold || loaded.Load() != int64(items) {
		t.Errorf("%d of %d items were refreshed in %d calls; the cold read took %d", loaded.Load(), items, calls.Load(), cold)
	}
}

func TestRefreshesAreBatched(t *testing.T) {
	Virtual(t, func(t *testing.T) { refreshesInBatches(t, 600) })
}

// Without a loader, L1 remembers for NegativeTTL that Redis has nothing. A write ends that, and a loader at the call is still asked.
func TestNegativeTTLWithoutALoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const ttl = 5 * time.Second
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), NegativeTTL: ttl})
		fetches := func() int {
			before := Calls(t, server, "get") + Calls(t, server, "mget")
			for range 10 {
				if _, err := cache.Get(t.Context(), "one"); !errors.Is(err, nearcache.ErrNotFound) {
					t.Errorf("Get: %v", err)
				}
				if items, err := cache.GetMany(t.Context(), []string{"a", "b"}); len(items) != 0 || err != nil {
					t.Errorf("GetMany: %q, %v", items, err)
				}
				time.Sleep(time.Millisecond)
			}
			return Calls(t, server, "get") + Calls(t, server, "mget") - before
		}
		for range 2 {
			time.Sleep(ttl)
			if n := fetches(); n != 2 {
				t.Errorf("%d fetches, want one of Get and one of GetMany", n)
			}
		}
		server.Do(t, "SET", Prefix+"one", "written")
		Fence(t, client)
		Want(t, cache, "one", "written")
		wantFunc(t, cache, "a", Always("loaded"), "loaded")
	})
}
