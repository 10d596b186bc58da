package requests_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

type claimsKey struct{}

func logging(t *testing.T, server *Memory, config nearcache.Config[string]) (*nearcache.Cache[string], *Logs) {
	options, logs := OptionsFor(server), new(Logs)
	options.Logger = logs.Logger()
	return NewCache(t, Open(t, options), config), logs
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

// reread lets the readers of two items make them hot, invalidates the first, and returns what Redis then holds.
func reread(t *testing.T, load func(context.Context, string) (string, error), read func(cache getter, key string)) (
	stored string, logs *Logs,
) {
	server, config := StartMemory(t), nearcache.Config[string]{RefreshInvalidated: 100, Load: load}
	config.RequestScoped, config.CacheInTransaction = true, true
	first := newNode(t, server, config)
	second, logs := logging(t, server, config)
	read(first, "a")
	for range 2 {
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

func TestScopedRereadLoadsNothing(t *testing.T) {
	for name, f := range frameworks {
		RunVirtual(t, name, func(t *testing.T) {
			stored, logs := reread(t, new(database).load, func(cache getter, key string) { f.want(t, cache, key, key+"0") })
			if stored != "" {
				t.Errorf("Redis holds %q, and the log is:\n%s", stored, logs)
			}
		})
	}
}

func TestNodeSaysOnceThatATransactionStopsRefreshes(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, f, config := new(database), framework(inTransaction), backgroundLoads["RefreshAhead"]
		config.RequestScoped, config.CacheInTransaction, config.Load = true, true, db.load
		cache, logs := logging(t, StartMemory(t), config)
		for range 10 {
			f.want(t, cache, "a", "a0")
			time.Sleep(5 * time.Second)
		}
		if n := db.queries.Load(); n != 1 || strings.Count(logs.String(), "context_key=requests_test.txKey") != 1 {
			t.Errorf("%d queries, and the log is:\n%s", n, logs)
		}
	})
}

func TestBackgroundLoadsNeedADecision(t *testing.T) {
	for name, config := range backgroundLoads {
		RunVirtual(t, name, func(t *testing.T) {
			client := Open(t, OptionsFor(StartMemory(t)))
			config.Prefix, config.Load = Prefix, new(database).load
			Mentions(t, errorOf(nearcache.New(client, config)), name, "DetachedRefresh")
			Mentions(t, errorOf(nearcache.NewTagged(client, config, Tenants)), name, "DetachedRefresh")

			config.RequestScoped = true
			if _, err := nearcache.New(client, config); (err != nil) != (name == "Shadow") {
				t.Errorf("with RequestScoped: %v", err)
			}
		})
	}
}
