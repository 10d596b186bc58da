package requests_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// needing returns a query that fails the test without a context value. A real loader would panic on its own goroutine.
func needing(t *testing.T, key any) func(context.Context, string) (string, error) {
	return func(ctx context.Context, item string) (string, error) {
		if item != "public" && ctx.Value(key) == nil {
			t.Errorf("the loader of %q has got nil", item)
		}
		return item, nil
	}
}

func TestBatchNeverLacksAContainerThatItMayRead(t *testing.T) {
	type claimsKey struct{}
	type claims struct{ roles []string }
	for _, history := range []string{"the node has not loaded yet", "its last load has made no lookup"} {
		RunVirtual(t, history, func(t *testing.T) {
			ctx, load := context.WithValue(t.Context(), claimsKey{}, claims{[]string{"admin"}}), needing(t, claimsKey{})
			var loaded sync.Map
			config := nearcache.Config[string]{TTL: time.Minute, RefreshAhead: 0.5}
			config.LoadMany = func(ctx context.Context, keys []string) (map[string]string, error) {
				loaded.Store(keys[0], true)
				row, err := load(ctx, keys[0])
				return map[string]string{keys[0]: row}, err
			}
			server := StartMemory(t)
			cache := newNode(t, server, config)
			if strings.Contains(history, "not loaded") {
				Check(t, errorOf(newNode(t, server, config).Get(ctx, "k")))
			} else {
				Check(t, errorOf(cache.Get(ctx, "k")))
				Check(t, errorOf(cache.Get(ctx, "public")))
			}
			loaded.Clear()
			for range 11 {
				Check(t, errorOf(cache.Get(ctx, "k")))
				time.Sleep(4 * time.Second)
			}
			if _, refreshed := loaded.Load("k"); !refreshed {
				t.Error("the item was not refreshed")
			}
		})
	}
}

func TestRereadNeverLacksALoggerThatItHasRead(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		cache, log := logging(t, server, nearcache.Config[string]{RefreshInvalidated: 100, Load: needing(t, loggerKey{})})
		for range 2000 {
			Check(t, errorOf(cache.Get(withLogger(t.Context()), "a")))
			time.Sleep(time.Microsecond)
		}
		Check(t, errorOf(cache.Get(withLogger(t.Context()), "public")))
		server.Do(t, "DEL", Prefix+"a")
		time.Sleep(time.Second)
		if !strings.Contains(log.String(), namesTheField) {
			t.Errorf("the log does not name the remedy:\n%s", log)
		}
	})
}
