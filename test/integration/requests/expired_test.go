package requests_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// wantRecentRows reads "a" for a minute. The database changes each second, and the TTL is 5 s.
func wantRecentRows(t *testing.T, db *database, cache getter, request func() (context.Context, func())) {
	var changed time.Time
	var last string
	for range 60 {
		db.version.Add(1)
		ctx, end := request()
		row, err := cache.Get(ctx, "a")
		end()
		if Check(t, err); row != last {
			last, changed = row, time.Now()
		}
		if age := time.Since(changed); age > 20*time.Second {
			t.Fatalf("readers have got %q for %v", row, age)
		}
		time.Sleep(time.Second)
	}
}

var revalidating = nearcache.Config[string]{TTL: 5 * time.Second, StaleWhileRevalidate: time.Hour}

func TestDiscardedRefreshesKeepNoExpiredValue(t *testing.T) {
	for name, scoped := range map[string]bool{"the inner loader reads the tenant": false, "RequestScoped inside": true} {
		RunVirtual(t, name, func(t *testing.T) {
			db, config := new(database), revalidating
			inner := newNode(t, StartMemory(t), nearcache.Config[string]{TTL: time.Second, RequestScoped: scoped, Load: db.load})
			config.DetachedRefresh = true
			config.Load = func(ctx context.Context, key string) (string, error) { return inner.Get(ctx, key) }
			wantRecentRows(t, db, newNode(t, StartMemory(t), config), func() (context.Context, func()) {
				return asTenant("a"), func() {}
			})
		})
	}
}

func TestTransactionsKeepNoExpiredValue(t *testing.T) {
	for name, caches := range map[string]bool{"a job fills the cache": false, "CacheInTransaction": true} {
		for opener, open := range openers {
			RunVirtual(t, name+"/"+opener, func(t *testing.T) {
				db, config := new(database), revalidating
				config.RequestScoped, config.CacheInTransaction, config.Load = true, caches, db.load
				server := StartMemory(t)
				cache := open(t, Open(t, OptionsFor(server)), config)
				frameworks["immutable"].want(t, cache, "a", "a0")
				request := func() (context.Context, func()) { return inTransaction(t, "a") }
				wantRecentRows(t, db, cache, request)

				Check(t, errorOf(cache.Get(asTenant("a"), "a")))
				wantRecentRows(t, db, open(t, Open(t, OptionsFor(server)), config), request) // a node that has never loaded
			})
		}
	}
}

// The transaction belongs to another database than the loader's, so it says nothing about an outage.
func TestTransactionThatTheLoaderIgnoresLeavesTheExpiredValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		config, down := revalidating, time.Now().Add(time.Second)
		config.RequestScoped = true
		config.Load = func(context.Context, string) (string, error) {
			if time.Now().After(down) {
				return "", errors.New("the database is down")
			}
			return "row", nil
		}
		server := StartMemory(t)
		old := newNode(t, server, config)
		framework(inTransaction).want(t, old, "a", "row")
		for _, cache := range []getter{old, newNode(t, server, config)} { // the new node has never loaded
			for range 5 {
				time.Sleep(10 * time.Second)
				framework(inTransaction).want(t, cache, "a", "row")
			}
		}
	})
}
