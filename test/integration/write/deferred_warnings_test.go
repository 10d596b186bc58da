package write_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const missingScope = "an invalidation may precede its commit"

// openCounting opens a node. wantLogged checks how often that node has logged the message so far.
func openCounting(t *testing.T, message string) (client *nearcache.Client, wantLogged func(times int)) {
	options, logs := OptionsFor(StartRedis(t)), new(Logs)
	options.Logger = logs.Logger()
	return Open(t, options), func(times int) {
		t.Helper()
		if got := strings.Count(logs.String(), message); got != times {
			t.Errorf("%q is logged %d times, want %d:\n%s", message, got, times, logs)
		}
	}
}

func TestStrayThatItsScopeCannotRepeatIsLoggedOnce(t *testing.T) {
	clearAll := func(ctx context.Context, _ *nearcache.Client, c scopedCache) error {
		_, err := c.Clear(ctx, nearcache.BulkOptions{})
		return err
	}
	for name, c := range map[string]deferredCall{
		"Clear":        {false, clearAll},
		"tagged Clear": {true, clearAll},
		"InvalidatePrefix": {false, func(ctx context.Context, c *nearcache.Client, _ scopedCache) error {
			return c.InvalidatePrefix(ctx, Prefix)
		}},
		"Delete without a declared loader": deferredCalls()["Delete"],
	} {
		RunVirtual(t, name, func(t *testing.T) {
			client, wantLogged := openCounting(t, missingScope)
			db := new(table)
			cache := openScoped(t, client, c.isTagged, stringConfig{})
			_, err := cache.GetFunc(t.Context(), lateKey, db.load)
			Check(t, err)
			db.commit(t, func(context.Context) error {
				return errors.Join(c.call(t.Context(), client, cache), c.call(t.Context(), client, cache))
			})
			wantLogged(1)
		})
	}
}

func TestCorrectInvalidationsAreNotLogged(t *testing.T) {
	for name, c := range deferredCalls() {
		RunVirtual(t, name, func(t *testing.T) {
			client, wantLogged := openCounting(t, missingScope)
			db := new(table)
			cache := openScoped(t, client, c.isTagged, db.config())
			invalidate := func(ctx context.Context) error { return c.call(ctx, client, cache) }
			db.commit(t, func(ctx context.Context) error {
				otherRequest := make(chan error)
				go func() { otherRequest <- invalidate(t.Context()) }()
				_, err := db.transact(t.Context(), func(ctx context.Context) error { // an independent transaction
					return invalidate(ctx)
				})
				return errors.Join(err, <-otherRequest, invalidate(ctx), inScope(ctx, invalidate))
			})
			Check(t, invalidate(t.Context()))
			wantLogged(0)
		})
	}

	RunVirtual(t, "Store and Remove commit by themselves", func(t *testing.T) {
		client, wantLogged := openCounting(t, missingScope)
		db := new(table)
		config := db.config()
		config.Store = db.store
		config.Remove = func(ctx context.Context, key string) error { return db.store(ctx, key, "removed") }
		audits := NewCache(t, client, config)
		db.commit(t, func(context.Context) error {
			return errors.Join(audits.Set(t.Context(), "1", "new"), audits.Delete(t.Context(), "2"))
		})
		wantLogged(0)
	})
}
