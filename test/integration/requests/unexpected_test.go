package requests_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/background"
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

// onNewNode returns a node that has not loaded yet, while Redis holds all its keys, and they are due.
func onNewNode(t *testing.T, query func(context.Context) (string, error)) *refreshing {
	r, server := &refreshing{keys: Numbered("item", 200)}, StartMemory(t)
	config := backgroundLoads["StaleWhileRevalidate"]
	config.LoadMany = forEachKey(func(context.Context) (string, error) { return "old", nil })
	Check(t, errorOf(newNode(t, server, config).GetMany(t.Context(), r.keys)))
	config.LoadMany = forEachKey(func(ctx context.Context) (string, error) {
		r.queries.Add(1)
		time.Sleep(queryTime)
		return query(ctx)
	})
	r.Cache = newNode(t, server, config)
	time.Sleep(40 * time.Second)
	return r
}

func TestNewNodeGivesEachRefreshTheValuesOfItsReader(t *testing.T) {
	for name, c := range map[string]carrier{
		"string": carrierOf(strings.Clone, strings.Clone),
		"map":    containers["map"],
	} {
		for history, fails := range map[string]bool{"no load": false, "a failed load": true} {
			RunVirtual(t, name+"/"+history, func(t *testing.T) {
				var isDown atomic.Bool
				r := onNewNode(t, func(ctx context.Context) (string, error) {
					if isDown.Swap(false) {
						return "", errors.New("connection refused")
					}
					if ctx.Value(claimsKey{}) == nil {
						t.Error("the loader has got nil")
						return "", nil
					}
					return c.get(ctx), nil
				})
				if fails {
					isDown.Store(true)
					_, _ = r.Get(c.put("first"), "missing")
				}
				r.refresh(t, func(i int) context.Context { return c.put(numberedTenant(i)) })
				time.Sleep(time.Second)
				r.wantRows(t, numberedTenant)
			})
		}
	}
}

func TestNewNodeMergesWaitingRefreshesAfterItsFirstLoad(t *testing.T) {
	for name, query := range map[string]func(context.Context) (string, error){
		"equal values": func(ctx context.Context) (string, error) { return roleOf(ctx), nil },
		"no lookup":    func(context.Context) (string, error) { return "admin", nil },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			r := onNewNode(t, query)
			if n := r.refresh(t, func(int) context.Context { return withClaims("admin") }); n > background.MaxParallel+2 {
				t.Errorf("%d queries for %d items", n, len(r.keys))
			}
			r.wantRows(t, func(int) string { return "admin" })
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
