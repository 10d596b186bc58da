package requests_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestBatchOfWritesUsesATransactionForOneQueryAtATime(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := new(database)
		remove := func(ctx context.Context, key string) error { return errorOf(db.load(ctx, key)) }
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{
			Remove: remove, Store: func(ctx context.Context, key, _ string) error { return remove(ctx, key) },
		})
		ctx, end := inTransaction(t, "a")
		defer end()
		Check(t, cache.SetMany(ctx, map[string]string{"a": "", "b": "", "c": ""}))
		Check(t, cache.DeleteMany(ctx, []string{"a", "b", "c"}))
	})
}

func TestReaderWithTheLastConnectionDoesNotWaitForALoadThatNeedsIt(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		freed, server := make(chan struct{}), StartMemory(t)
		config := nearcache.Config[string]{Load: func(ctx context.Context, key string) (string, error) {
			if ctx.Value(txKey{}) == nil && background.Wait(ctx, freed) != nil {
				return "", ctx.Err()
			}
			return new(database).load(ctx, key)
		}}
		here, elsewhere := newNode(t, server, config), newNode(t, server, config)
		framework(inTransaction).want(t, elsewhere, "b", "b0") // the node learns what the loader reads
		var first sync.WaitGroup
		first.Go(func() { frameworks["immutable"].want(t, here, "a", "a0") })
		time.Sleep(patience)
		for _, cache := range []getter{here, elsewhere} {
			began := time.Now()
			framework(inTransaction).want(t, cache, "a", "a0")
			if took := time.Since(began); took > queryTime+time.Millisecond {
				t.Errorf("the read took %v, and its query %v", took, queryTime)
			}
		}
		close(freed)
		first.Wait()
	})
}

func TestRequestsInTransactionsShareALoaderOnThePool(t *testing.T) {
	for name, test := range map[string]struct {
		usesPool bool
		queries  int64
	}{"pool": {true, 1}, "transaction": {false, 18}} {
		RunVirtual(t, name, func(t *testing.T) {
			db := new(database)
			cache := newNode(t, StartMemory(t), nearcache.Config[string]{Load: func(ctx context.Context, key string) (string, error) {
				time.Sleep(3 * queryTime) // until then, the cache cannot know what the loader uses
				if test.usesPool {
					ctx = asTenant("a")
				}
				return db.load(ctx, key)
			}})
			var readers sync.WaitGroup
			for range 18 {
				readers.Go(func() { framework(inTransaction).want(t, cache, "a", "a0") })
			}
			readers.Wait()
			if n := db.queries.Load(); n != test.queries {
				t.Errorf("%d queries, want %d", n, test.queries)
			}
		})
	}
}

// The lease's holder looks unresponsive, and then stores its result while the reader's query runs.
func TestNothingCancelsAQueryOnATransaction(t *testing.T) {
	for name, config := range map[string]nearcache.Config[string]{
		"first load":    {},
		"RequestScoped": {RequestScoped: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, db := StartMemory(t), new(database)
			config.Codec = nearcache.String()
			config.Load = func(ctx context.Context, key string) (string, error) {
				time.AfterFunc(patience, func() { server.Do(t, "SET", Prefix+key, "a0") })
				row, err := db.load(ctx, key)
				Check(t, err)
				return row, err
			}
			cache := newNode(t, server, config)
			server.Do(t, "SET", Prefix+"a", l2.NewLease(""), "PX", "6000")
			withTimeout(inTransaction, time.Second).want(t, cache, "a", "a0")
			if n := db.queries.Load(); n != 1 {
				t.Errorf("%d queries", n)
			}
		})
	}
}

func TestFailSafeCancelsNoQueryOnATransaction(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := new(database)
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{
			TTL: time.Second, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
			Load: func(ctx context.Context, key string) (string, error) {
				row, err := db.load(ctx, key)
				Check(t, err)
				return row, err
			},
		})
		framework(inTransaction).want(t, cache, "a", "a0")
		time.Sleep(2 * time.Second)
		withTimeout(inTransaction, queryTime+time.Millisecond).want(t, cache, "a", "a0")
	})
}

func withTimeout(f framework, timeout time.Duration) framework {
	return func(t *testing.T, tenant string) (context.Context, func()) {
		ctx, end := f(t, tenant)
		ctx, cancel := context.WithTimeout(ctx, timeout)
		return ctx, func() {
			cancel()
			end()
		}
	}
}

// Each reader makes an unshared load while the key is being loaded. Those loads must not keep the key out of L1 for good.
func TestReadersInTransactionsFillAHotKeyWithoutRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, f := new(database), framework(inTransaction)
		var calls atomic.Int64
		cache := NewCache(t, nearcachetest.NewClient(t, nearcache.Options{Bus: new(broadcast.Bus)}), nearcache.Config[string]{
			CacheInTransaction: true,
			Load: func(ctx context.Context, key string) (string, error) {
				if key == "a" && calls.Add(1) == 1 {
					defer time.Sleep(queryTime / 2) // later queries overtake the first
				}
				return db.load(ctx, key)
			},
		})
		f.want(t, cache, "another", "a0")
		var readers sync.WaitGroup
		for range 200 {
			readers.Go(func() { f.want(t, cache, "a", "a0") })
			time.Sleep(queryTime/10 + time.Microsecond)
		}
		readers.Wait()
		if n := calls.Load(); n > 50 {
			t.Errorf("200 reads made %d queries", n)
		}
	})
}

// A key of a batch waits for an older load, which ends during the query of the batch's other key. The first key's own
// query then races with the reader's decision to make an unshared load, so the test has several rounds.
func TestBatchInATransactionQueriesEachKeyOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var queries atomic.Int64 // without those that are cancelled at their start
		cache := NewCache(t, nearcachetest.NewClient(t, nearcache.Options{}), nearcache.Config[string]{
			Load: func(ctx context.Context, key string) (string, error) {
				row, err := new(database).load(ctx, key)
				if err == nil {
					queries.Add(1)
				}
				return row, err
			},
		})
		framework(inTransaction).want(t, cache, "another", "a0") // the node learns what the loader reads
		for _, key := range Numbered("a", 50) {
			queries.Store(0)
			var older sync.WaitGroup
			older.Go(func() { frameworks["immutable"].want(t, cache, key, "a0") })
			time.Sleep(queryTime / 2)
			ctx, end := inTransaction(t, "a")
			rows, err := cache.GetMany(ctx, []string{key, key + " other"}, nearcache.Fresh())
			end()
			older.Wait()
			if n := queries.Load(); err != nil || len(rows) != 2 || n != 3 {
				t.Fatalf("got %v, %v after %d queries, want one of the older load and two of the batch", rows, err, n)
			}
		}
	})
}

// As in the test above, but Redis hangs when the first key's own load is to be stored.
func TestBatchInATransactionDoesNotWaitToStoreALateLoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, db := StartMemory(t), new(database)
		cache := newNode(t, server, nearcache.Config[string]{Load: db.load, NoMarkers: true})
		framework(inTransaction).want(t, cache, "another", "a0")
		for _, key := range Numbered("a", 20) {
			db.version.Store(0)
			var others sync.WaitGroup
			others.Go(func() { frameworks["immutable"].want(t, cache, key, "a0") })
			time.Sleep(queryTime / 2)
			others.Go(func() {
				time.Sleep(queryTime * 3 / 2)
				db.version.Store(1) // Redis holds the older load's value, so only another value needs a store
				server.Freeze(memory.All)
				time.Sleep(5 * queryTime)
				server.Freeze(memory.None)
			})
			ctx, end := inTransaction(t, "a")
			began := time.Now()
			_, err := cache.GetMany(ctx, []string{key, key + " other"}, nearcache.Fresh())
			if took := time.Since(began); err != nil || took > 2*queryTime+patience {
				t.Errorf("got %v after %v, want the time of two queries", err, took)
			}
			end()
			others.Wait()
			time.Sleep(time.Second) // the node recovers
		}
	})
}

// A reader in a transaction makes an unshared load in place of a wait, whether or not the node knows its loader yet.
func TestOwnQueryInATransactionIsAnOwnLoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		cache := newNode(t, server, nearcache.Config[string]{Load: new(database).load})
		for _, key := range []string{"first", "later"} {
			server.Do(t, "SET", Prefix+key, l2.NewLease(""), "PX", "6000")
			ctx, end := withTimeout(inTransaction, time.Second)(t, "a")
			if item, err := cache.GetItem(ctx, key); item.Source != nearcache.FromOwnLoad {
				t.Errorf("%s: %+v, %v", key, item, err)
			}
			end()
		}
	})
}
