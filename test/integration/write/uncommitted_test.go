package write_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

type rowReader func(ctx context.Context, key string) (string, error)

// forEachReader runs a test with each kind of read that can call load in a transaction.
func forEachReader(t *testing.T, test func(*testing.T, func(*nearcache.Client, rowReader) rowReader)) {
	get := func(cache itemCache) rowReader {
		return func(ctx context.Context, key string) (string, error) { return cache.Get(ctx, key) }
	}
	for name, open := range map[string]func(*testing.T, *nearcache.Client, rowReader) rowReader{
		"Get": func(t *testing.T, client *nearcache.Client, load rowReader) rowReader {
			return get(NewCache(t, client, stringConfig{Load: load}))
		},
		"tagged Get": func(t *testing.T, client *nearcache.Client, load rowReader) rowReader {
			return get(NewTagged(t, client, stringConfig{Load: load}))
		},
		"GetMany": func(t *testing.T, client *nearcache.Client, load rowReader) rowReader {
			cache := NewCache(t, client, stringConfig{Load: load})
			return func(ctx context.Context, key string) (string, error) {
				rows, err := cache.GetMany(ctx, []string{key})
				return rows[key], err
			}
		},
		"derived": func(t *testing.T, client *nearcache.Client, load rowReader) rowReader {
			pages, err := derived.New(client, derived.Config[string, string]{Name: "pages", Compute: load, TTL: time.Hour})
			Check(t, err)
			return func(ctx context.Context, key string) (string, error) { return pages.Get(ctx, key) }
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			test(t, func(client *nearcache.Client, load rowReader) rowReader { return open(t, client, load) })
		})
	}
}

func (read rowReader) want(ctx context.Context, t *testing.T, key, want string) {
	t.Helper()
	if got, err := read(ctx, key); got != want || err != nil {
		t.Errorf("%q is %q, %v; want %q", key, got, err, want)
	}
}

// The first key surprises the cache with a transaction. For the second, the cache expects it.
func TestLoadInATransactionIsNeitherCachedNorShared(t *testing.T) {
	forEachReader(t, func(t *testing.T, open func(*nearcache.Client, rowReader) rowReader) {
		db := new(table)
		read := open(Open(t, OptionsFor(StartRedis(t))), func(ctx context.Context, key string) (string, error) {
			time.Sleep(50 * time.Millisecond)
			return db.load(ctx, key)
		})
		for _, key := range []string{"1", "2"} {
			var readers sync.WaitGroup
			for i, row := range []string{"first", "second", "third"} {
				readers.Go(func() {
					time.Sleep(time.Duration(i) * 10 * time.Millisecond)
					db.rollBack(t, func(ctx context.Context) error {
						Check(t, db.store(ctx, key, row))
						got, err := read(ctx, key)
						// A later reader of a derived value may share the computation of the reader without a transaction.
						shared := i > 0 && got == "old" && strings.HasSuffix(t.Name(), "derived")
						if got != row && !shared || err != nil {
							t.Errorf("%q is %q, %v; want %q", key, got, err, row)
						}
						return nil
					})
				})
			}
			time.Sleep(15 * time.Millisecond)
			read.want(t.Context(), t, key, "old")
			readers.Wait()
			read.want(t.Context(), t, key, "old")
		}
	})
}

// A loader may write, as an upsert does. So the transaction's reader gets the result of the load that it has started.
func TestUnexpectedTransactionCostsNoSecondLoad(t *testing.T) {
	forEachReader(t, func(t *testing.T, open func(*nearcache.Client, rowReader) rowReader) {
		db := new(table)
		read := open(Open(t, OptionsFor(StartRedis(t))), db.load)
		db.commit(t, func(ctx context.Context) error {
			read.want(ctx, t, "1", "old")
			return nil
		})
		if loads := db.loads.Load(); loads != 1 {
			t.Errorf("%d loads, want 1", loads)
		}
	})
}

func TestOneLoadInATransactionLeavesOtherItemsCached(t *testing.T) {
	forEachReader(t, func(t *testing.T, open func(*nearcache.Client, rowReader) rowReader) {
		db := new(table)
		read := open(Open(t, OptionsFor(StartRedis(t))), func(ctx context.Context, key string) (string, error) {
			if key != "locked" {
				ctx = context.Background() // the pool
			}
			return db.load(ctx, key)
		})
		db.commit(t, func(ctx context.Context) error {
			read.want(ctx, t, "locked", "old")
			for range 10 {
				read.want(ctx, t, "1", "old")
			}
			return nil
		})
		if loads := db.loads.Load(); loads > 3 {
			t.Errorf("%d loads, want one for each item, and at most one for a wrong guess", loads)
		}
	})
}

func TestCacheThatOnlyTransactionsReadSaysSoOnce(t *testing.T) {
	forEachReader(t, func(t *testing.T, open func(*nearcache.Client, rowReader) rowReader) {
		client, wantLogged := openCounting(t, "a cache is not filled")
		db := new(table)
		read := open(client, db.load)
		readInTransactions := func(times int) {
			for range times {
				db.commit(t, func(ctx context.Context) error {
					read.want(ctx, t, "1", "old")
					return nil
				})
			}
		}
		for i := range 3 {
			readInTransactions(99)
			read.want(t.Context(), t, strconv.Itoa(2+i), "old")
		}
		wantLogged(0)
		readInTransactions(250)
		wantLogged(1)
	})
}

func TestCacheInTransactionCaches(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := new(table)
		config := db.config()
		config.CacheInTransaction = true
		cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), config)
		for range 10 {
			db.commit(t, func(ctx context.Context) error {
				wantRow(ctx, t, cache, "1", "old")
				return nil
			})
		}
		if loads := db.loads.Load(); loads != 1 {
			t.Errorf("%d loads, want 1", loads)
		}
	})
}

func TestBatchInATransactionLoadsItsFailedKeyOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := new(table)
		cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), stringConfig{
			LoadMany: func(ctx context.Context, _ []string) (map[string]string, error) {
				row, _ := db.load(ctx, "1")
				return map[string]string{"1": row}, &nearcache.KeyError{Key: "2", Err: errRollback}
			},
		})
		db.commit(t, func(ctx context.Context) error {
			rows, err := cache.GetMany(ctx, []string{"1", "2"})
			if rows["1"] != "old" || !errors.Is(err, errRollback) || db.loads.Load() != 1 {
				t.Errorf("%v, %v after %d loads; want a row and the loader's error after one", rows, err, db.loads.Load())
			}
			return nil
		})
	})
}
