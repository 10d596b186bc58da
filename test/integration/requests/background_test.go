package requests_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

type (
	claimsKey    struct{}
	requestIDKey struct{}
)

type claims struct {
	Role  string
	level int
}

func withClaims(role string) context.Context {
	return context.WithValue(context.Background(), claimsKey{}, claims{Role: role, level: 3})
}

func roleOf(ctx context.Context) string {
	if c, ok := ctx.Value(claimsKey{}).(claims); ok {
		return c.Role
	}
	return "nobody"
}

func logging(t *testing.T, server *Memory, config nearcache.Config[string]) (*nearcache.Cache[string], *Logs) {
	options, logs := OptionsFor(server), new(Logs)
	options.Logger = logs.Logger()
	return NewCache(t, Open(t, options), config), logs
}

// A refreshing cache counts the calls of its LoadMany. Each row is what a query returns for the loader's context.
type refreshing struct {
	*nearcache.Cache[string]
	logs    *Logs
	keys    []string
	queries atomic.Int64
}

func newRefreshing(t *testing.T, query func(context.Context) (string, error)) *refreshing {
	r := &refreshing{keys: Numbered("item", 40)}
	r.Cache, r.logs = logging(t, StartMemory(t), nearcache.Config[string]{
		TTL: time.Minute, RefreshAhead: 0.5, CacheInTransaction: true,
		LoadMany: forEachKey(func(ctx context.Context) (string, error) {
			r.queries.Add(1)
			return query(ctx)
		}),
	})
	return r
}

// fill brings all items into L1, and waits until they are due.
func (r *refreshing) fill(ctx context.Context, t *testing.T) {
	for range 2 {
		_, err := r.GetMany(ctx, r.keys)
		Check(t, err)
		time.Sleep(20 * time.Second)
	}
}

// refresh reads each item in a request of its own, and returns how many queries that has caused.
func (r *refreshing) refresh(t *testing.T, request func(i int) context.Context) int64 {
	before := r.queries.Load()
	for i, key := range r.keys {
		_, err := r.Get(request(i), key)
		Check(t, err)
	}
	time.Sleep(time.Second)
	return r.queries.Load() - before
}

func (r *refreshing) wantRows(t *testing.T, row func(i int) string) {
	t.Helper()
	for i, key := range r.keys {
		if got := Get(t, r.Cache, key); got != row(i) {
			t.Errorf("%s is %q, want %q", key, got, row(i))
		}
	}
}

func TestEqualValuesShareARefreshBatch(t *testing.T) {
	for roles, warnings := range map[int]int{1: 0, 4: 1} {
		RunVirtual(t, fmt.Sprint(roles, " roles"), func(t *testing.T) {
			r := newRefreshing(t, func(ctx context.Context) (string, error) { return roleOf(ctx), nil })
			r.fill(withClaims("old"), t)
			role := func(i int) string { return fmt.Sprint("role", i%roles) }
			if n := r.refresh(t, func(i int) context.Context { return withClaims(role(i)) }); n != int64(roles) {
				t.Errorf("%d queries", n)
			}
			r.wantRows(t, role)
			if n := strings.Count(r.logs.String(), "context_key=requests_test.claimsKey"); n != warnings {
				t.Errorf("%d warnings, want %d:\n%s", n, warnings, r.logs)
			}
		})
	}
}

// A handler may change its map after the call, if the cache has one of the two fields that the manual names.
func TestRefreshDoesNotSeeALaterChangeOfAMap(t *testing.T) {
	for want, config := range map[string]nearcache.Config[string]{
		"during the call": {RequestScoped: true},
		"":                {DetachedRefresh: true},
	} {
		RunVirtual(t, "the loader reads "+strconv.Quote(want), func(t *testing.T) {
			config.TTL, config.RefreshAhead = time.Minute, 0.5
			config.LoadMany = forEachKey(func(ctx context.Context) (string, error) {
				time.Sleep(queryTime)
				tags, _ := ctx.Value(claimsKey{}).(map[string]string)
				return "row " + tags["state"], nil
			})
			server, state := StartMemory(t), "first"
			cache := newNode(t, server, config)
			read := func() {
				tags := map[string]string{"state": state}
				Check(t, errorOf(cache.Get(context.WithValue(t.Context(), claimsKey{}, tags), "k")))
				tags["state"] = "after the call"
			}
			causeBackgroundLoad(t, server, config, read, func() { state = "during the call" })
			if got := Get(t, cache, "k"); got != "row "+want {
				t.Errorf("got %q", got)
			}
		})
	}
}

func TestOneLookupDoesNotSplitLaterBatches(t *testing.T) {
	for name, failure := range map[string]error{"a failed load": errors.New("connection reset"), "a slow load": nil} {
		RunVirtual(t, name, func(t *testing.T) {
			var logs atomic.Bool
			r := newRefreshing(t, func(ctx context.Context) (string, error) {
				if logs.Swap(false) {
					return fmt.Sprint(ctx.Value(requestIDKey{})), failure
				}
				return "row", nil
			})
			request := func(i int) context.Context { return context.WithValue(t.Context(), requestIDKey{}, i) }
			r.fill(request(0), t)
			logs.Store(true)
			_, _ = r.Get(request(0), "unlucky")
			if failure == nil {
				Get(t, r.Cache, "ordinary")
			}
			if n := r.refresh(t, request); n != 1 {
				t.Errorf("%d queries", n)
			}
		})
	}
}

func TestWrongPredictionCostsOneDiscardedLoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var readsRole atomic.Bool
		r := newRefreshing(t, func(ctx context.Context) (string, error) {
			if readsRole.Load() {
				return roleOf(ctx), nil
			}
			return "public", nil
		})
		readsRole.Store(true)
		r.fill(withClaims("old"), t)
		readsRole.Store(false)
		Get(t, r.Cache, "public")
		readsRole.Store(true)
		role := func(i int) string { return fmt.Sprint("role", i%2) }
		if n := r.refresh(t, func(i int) context.Context { return withClaims(role(i)) }); n != 3 {
			t.Errorf("%d queries, want a discarded one and one for each role", n)
		}
		r.wantRows(t, role)
	})
}

func TestOneLookupDoesNotSuspendSoftTimeout(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, f := new(database), framework(inTransaction)
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{
			TTL: time.Second, FailSafe: nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: patience},
			CacheInTransaction: true,
			Load: func(ctx context.Context, key string) (string, error) {
				if key == "audited" {
					return db.load(ctx, key)
				}
				return db.load(asTenant("a"), key)
			},
		})
		f.want(t, cache, "audited", "a0")
		f.want(t, cache, "a", "a0")
		db.version.Add(1)
		time.Sleep(2 * time.Second)
		f.want(t, cache, "a", "a0") // the last good value
	})
}

func TestNewNodeGivesItsLoaderNilOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var nils, loads atomic.Int64
		config := nearcache.Config[string]{
			TTL: time.Minute, RefreshAhead: 0.5,
			Load: func(ctx context.Context, key string) (string, error) {
				time.Sleep(queryTime)
				if ctx.Value(tenantKey{}) == nil {
					nils.Add(1)
				}
				loads.Add(1)
				return key, nil
			},
		}
		server, keys := StartMemory(t), Numbered("item", 40)
		old, started := newNode(t, server, config), newNode(t, server, config)
		readAll := func(cache *nearcache.Cache[string], pause time.Duration) {
			ctx, end := frameworks["pooled context"](t, "a")
			_, err := cache.GetMany(ctx, keys)
			Check(t, err)
			end()
			time.Sleep(pause)
		}
		readAll(old, time.Second)
		readAll(started, 35*time.Second)
		loads.Store(0)
		readAll(started, 10*time.Second)
		readAll(started, 10*time.Second)
		if nils.Load() != 1 || loads.Load() != int64(1+len(keys)) {
			t.Errorf("%d of %d loads got nil, want one besides the %d refreshes", nils.Load(), loads.Load(), len(keys))
		}
	})
}

// reread lets the readers of two items make them hot, invalidates the first, and returns what Redis then holds.
func reread(t *testing.T, load func(context.Context, string) (string, error), read func(cache getter, key string)) (
	stored string, logs *Logs,
) {
	server, config := StartMemory(t), nearcache.Config[string]{RefreshInvalidated: 100, Load: load, CacheInTransaction: true}
	first := newNode(t, server, config)
	second, logs := logging(t, server, config)
	read(first, "a")
	for range 2 { // the first reread may only learn the context keys
		for range 2000 {
			read(second, "a")
			read(second, "b")
			time.Sleep(time.Microsecond)
		}
		server.Do(t, "DEL", Prefix+"a")
		time.Sleep(time.Second)
	}
	stored, _ = Stored(t, server, Prefix+"a")
	return stored, logs
}

func TestRereadLoadsNothingThatNeedsAReader(t *testing.T) {
	for name, f := range frameworks {
		RunVirtual(t, name, func(t *testing.T) {
			stored, logs := reread(t, new(database).load, func(cache getter, key string) { f.want(t, cache, key, key+"0") })
			if stored != "" || strings.Count(logs.String(), "keeps RefreshInvalidated from loading") != 1 {
				t.Errorf("Redis holds %q, and the log is:\n%s", stored, logs)
			}
		})
	}
}

// All readers have had equal claims, but the invalidation may be about a change of just those.
func TestRereadDoesNotLoadWithTheValuesOfEarlierReaders(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		load := func(ctx context.Context, _ string) (string, error) { return roleOf(ctx), nil }
		stored, logs := reread(t, load, func(cache getter, key string) { Check(t, errorOf(cache.Get(withClaims("admin"), key))) })
		if stored != "" || strings.Count(logs.String(), "context_key=requests_test.claimsKey") != 1 {
			t.Errorf("Redis holds %q, and the log is:\n%s", stored, logs)
		}
	})
}

func TestNodeSaysOnceThatATransactionStopsRefreshes(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		r := newRefreshing(t, func(ctx context.Context) (string, error) { return new(database).load(ctx, "") })
		request := func(int) context.Context {
			ctx, _ := inTransaction(t, "a")
			return ctx
		}
		r.fill(request(0), t)
		if n := r.refresh(t, request); n != 0 || strings.Count(r.logs.String(), "context_key=requests_test.txKey") != 1 {
			t.Errorf("%d queries, and the log is:\n%s", n, r.logs)
		}
	})
}
