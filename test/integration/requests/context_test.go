package requests_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestAbandonedLoadSeesOnlyItsRequest(t *testing.T) {
	onFrameworks(t, func(t *testing.T, f framework, server *Memory, db *database) {
		client := Open(t, OptionsFor(server))
		newCache := func(name string, load func(context.Context, string) (string, error)) *nearcache.Cache[string] {
			return NewCache(t, client, nearcache.Config[string]{Name: name, Prefix: Prefix + name + ":", Load: load})
		}
		through := func(name string, delay time.Duration) func(context.Context, string) (string, error) {
			inner := newCache(name, db.load)
			return func(ctx context.Context, key string) (string, error) {
				time.Sleep(delay)
				return inner.Get(ctx, key)
			}
		}
		caches := []getter{newCache("direct", db.load)}
		for _, delay := range []time.Duration{0, 2 * patience} {
			name := delay.String()
			pages, err := derived.New(client, derived.Config[string, string]{Name: name, Compute: through("input"+name, delay)})
			Check(t, err)
			caches = append(caches, pages, newCache("outer"+name, through("inner"+name, delay)))
		}
		for _, cache := range caches {
			for _, key := range []string{"a", "b"} { // before and after the cache knows what its loader reads
				var leader sync.WaitGroup
				leader.Go(func() { f.giveUp(t, cache, key) })
				time.Sleep(patience / 2)
				f.want(t, cache, key, key+"0") // joins the load
				leader.Wait()
				f.want(t, cache, key, key+"0")
			}
		}
	})
}

func TestAbandonedLoadStillFillsTheCache(t *testing.T) {
	for name, firstLoads := range map[string]int64{"immutable": 1, "reused string": 1, "pooled context": 2} {
		RunVirtual(t, name, func(t *testing.T) {
			f, db := frameworks[name], new(database)
			cache := newNode(t, StartMemory(t), nearcache.Config[string]{Load: db.load})
			for i, key := range []string{"a", "b", "c"} {
				f.giveUp(t, cache, key)
				time.Sleep(time.Second)
				f.want(t, cache, key, key+"0")
				if got, want := db.queries.Load(), firstLoads+int64(i); got != want {
					t.Errorf("%d queries, want %d", got, want)
				}
			}
		})
	}
}

func TestRefreshKeepsTenantsApart(t *testing.T) {
	onFrameworks(t, func(t *testing.T, f framework, server *Memory, db *database) {
		config := nearcache.Config[string]{TTL: time.Minute, RefreshAhead: 0.5, LoadMany: db.loadMany}
		config.RequestScoped, config.CacheInTransaction = true, true
		first, second := newNode(t, server, config), newNode(t, server, config)
		keys := []string{"a1", "b1", "a2", "b2"}
		for _, key := range keys {
			f.want(t, first, key, key[:1]+"0")
			time.Sleep(time.Millisecond)
			f.want(t, second, key, key[:1]+"0") // its loader's first call will be a refresh
		}
		db.version.Add(1)
		time.Sleep(40 * time.Second)
		for range 3 {
			for _, key := range keys {
				ctx, end := f(t, key[:1])
				if got, err := second.Get(ctx, key); err != nil || got[0] != key[0] {
					t.Errorf("%s is %q, %v", key, got, err)
				}
				end()
			}
			time.Sleep(time.Second)
		}
		version := "1"
		if strings.HasSuffix(t.Name(), "transaction") { // a hit makes no query on a transaction
			version = "0"
		}
		for _, key := range keys {
			f.want(t, first, key, key[:1]+version)
		}
	})
}

func TestBatchUsesATransactionForOneQueryAtATime(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{Load: new(database).load})
		ctx, end := inTransaction(t, "a")
		defer end()
		if items, err := cache.GetMany(ctx, Numbered("a", 5)); len(items) != 5 || err != nil {
			t.Error(items, err)
		}
	})
}

func TestSoftTimeoutDoesNotCancelALoadInATransaction(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, f := new(database), framework(inTransaction)
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{
			Load: db.load, TTL: time.Second, FailSafe: nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: patience},
		})
		f.want(t, cache, "a", "a0")
		db.version.Add(1)
		time.Sleep(2 * time.Second)
		f.want(t, cache, "a", "a1")
	})
}

func TestRequestScopedKeepsClosuresInsideTheirCall(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{RequestScoped: true, TTL: time.Minute, RefreshAhead: 0.5})
		read := func(row string, timeout time.Duration, want string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			x := &tx{t: t, tenant: row}
			got, err := cache.GetFunc(ctx, "k", func(ctx context.Context, _ string) (string, error) {
				time.Sleep(500 * time.Millisecond) // it is slow to notice a cancellation
				return x.query(ctx)
			})
			Check(t, x.Rollback())
			if got != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
			time.Sleep(time.Second)
		}
		read("abandoned", patience, "")
		read("loaded", time.Second, "loaded")
		read("unused", time.Second, "loaded")
		time.Sleep(40 * time.Second)
		read("refreshed", time.Second, "loaded")
		read("unused", time.Second, "refreshed")
	})
}

func TestAbortedTransactionFailsNoReadWithoutALoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		errAborted := errors.New("the transaction is aborted")
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{LoadPerCall: true})
		var other sync.WaitGroup
		other.Go(func() {
			time.Sleep(time.Microsecond) // the transaction has begun its fetch, which this read then shares
			if _, err := cache.Get(t.Context(), "a"); !errors.Is(err, nearcache.ErrNotCached) {
				t.Errorf("the read without a loader returned %v", err)
			}
		})
		ctx, end := inTransaction(t, "aborted")
		defer end()
		_, err := cache.GetFunc(ctx, "a", func(ctx context.Context, key string) (string, error) {
			_, _ = new(database).load(ctx, key)
			return "", errAborted
		})
		if !errors.Is(err, errAborted) {
			t.Errorf("the read in the transaction returned %v", err)
		}
		other.Wait()
	})
}

func TestAbortedTransactionFailsOnlyItsOwnRequest(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		errAborted := errors.New("the transaction is aborted")
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{Load: func(ctx context.Context, key string) (string, error) {
			row, err := new(database).load(ctx, key)
			if row == "aborted0" {
				return "", errAborted
			}
			return row, err
		}})
		var other sync.WaitGroup
		other.Go(func() {
			time.Sleep(patience)
			framework(inTransaction).want(t, cache, "a", "a0")
		})
		ctx, end := inTransaction(t, "aborted")
		defer end()
		if _, err := cache.Get(ctx, "a"); !errors.Is(err, errAborted) {
			t.Error(err)
		}
		other.Wait()
	})
}
