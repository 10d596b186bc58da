package overload_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A readOf reads the item "k" of a cache without a deadline.
type readOf func(*testing.T, *nearcache.Client, *nearcache.Cache[string]) error

// Nested reads have the deadline of the enclosing load.
var readsWithoutDeadline = map[string]readOf{
	"Get": func(t *testing.T, _ *nearcache.Client, cache *nearcache.Cache[string]) error {
		return errorOf(cache.Get(t.Context(), "k"))
	},
	"Fresh": func(t *testing.T, _ *nearcache.Client, cache *nearcache.Cache[string]) error {
		return errorOf(cache.Get(t.Context(), "k", nearcache.Fresh()))
	},
	"GetMany": func(t *testing.T, _ *nearcache.Client, cache *nearcache.Cache[string]) error {
		return errorOf(cache.GetMany(t.Context(), []string{"k"}))
	},
	"a loader": func(t *testing.T, _ *nearcache.Client, cache *nearcache.Cache[string]) error {
		load := func(ctx context.Context, _ string) (string, error) { return cache.Get(ctx, "k") }
		return errorOf(cache.GetFunc(t.Context(), "outer", load))
	},
	"derived": func(t *testing.T, client *nearcache.Client, cache *nearcache.Cache[string]) error {
		pages, err := derived.New(client, derived.Config[string, string]{
			Name: "pages", Timeout: time.Minute,
			Compute: func(ctx context.Context, key string) (string, error) { return cache.Get(ctx, key) },
		})
		Check(t, err)
		return errorOf(pages.Get(t.Context(), "k"))
	},
}

func slowConfig(db *source) nearcache.Config[string] {
	return nearcache.Config[string]{LoadMany: db.loadMany, LoadTimeout: time.Minute}
}

func TestReaderWithoutDeadlineLeavesADeadNode(t *testing.T) {
	for name, read := range readsWithoutDeadline {
		for when, death := range map[string]time.Duration{"at once": 0, "during the wait": 5 * time.Second} {
			for kind, scoped := range map[string]bool{"shared": false, "RequestScoped": true} {
				RunVirtual(t, name+"/"+when+"/"+kind, func(t *testing.T) {
					server := StartMemory(t)
					proxy := StartProxy(t, server)
					doomed := newNode(t, proxy, slowConfig(&source{took: 20 * time.Second}))
					client, config := Open(t, OptionsFor(server)), slowConfig(&source{took: 100 * ms})
					config.RequestScoped = scoped
					cache := NewCache(t, client, config)
					begin(t, func() { _, _ = doomed.Get(t.Context(), "k") })
					time.AfterFunc(death, func() { proxy.Hold(DataRequests) })
					defer proxy.Release(DataRequests)
					began := time.Now()
					Check(t, read(t, client, cache))
					if late := time.Since(began) - death; late < 0 || late > 1500*ms {
						t.Errorf("the read returned %v after the node's death", late)
					}
				})
			}
		}
	}
}

// Neither a slow node nor its larger batch makes such a reader load.
func TestReaderWithoutDeadlineWaitsForALiveNode(t *testing.T) {
	for name, read := range readsWithoutDeadline {
		RunVirtual(t, name, func(t *testing.T) {
			db, server := &source{took: 20 * time.Second}, StartMemory(t)
			job, client := newNode(t, server, slowConfig(db)), Open(t, OptionsFor(server))
			begin(t, func() { Check(t, errorOf(job.GetMany(context.Background(), []string{"k", "other"}))) })
			Check(t, read(t, client, NewCache(t, client, slowConfig(db))))
			if n := db.queries.Load(); n != 1 {
				t.Errorf("%d queries", n)
			}
		})
	}
}

func TestReaderWithoutDeadlineWaitsForASlowRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server := new(source), StartMemory(t)
		options := OptionsFor(server)
		options.RemoteTimeout = 5 * time.Second
		cache := StringCache(t, Open(t, options), db.load)
		server.Do(t, "SET", Prefix+"k", "stored")
		Check(t, server.Pause())
		time.AfterFunc(3*time.Second, func() { Check(t, server.Resume()) })
		if got, err := cache.Get(t.Context(), "k"); got != "stored" || db.queries.Load() != 0 {
			t.Errorf("got %q, %v after %d queries", got, err, db.queries.Load())
		}
	})
}

// The unresponsive node is alive after all, and the source refuses a second query for the key.
func TestReaderWithoutDeadlineGetsTheLoadOfAStalledNode(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		proxy := StartProxy(t, server)
		stalled := StringCache(t, Open(t, OptionsFor(proxy)), (&source{took: 4 * time.Second}).load)
		cache := StringCache(t, Open(t, OptionsFor(server)), func(context.Context, string) (string, error) {
			return "", errors.New("the key is busy")
		})
		begin(t, func() { Want(t, stalled, "k", "k") })
		proxy.Hold(DataRequests)
		time.AfterFunc(2*time.Second, func() { proxy.Release(DataRequests) })
		if got, err := cache.Get(t.Context(), "k"); got != "k" {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

// A keepalive is no value of an item, so one that times out needs no deletion.
func TestLateKeepaliveLeavesNothingPending(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		cache := StringCache(t, client, func(context.Context, string) (string, error) {
			server.Freeze(memory.All)
			time.Sleep(3 * time.Second)
			server.Kill()
			return "v", nil
		})
		Want(t, cache, "k", "v")
		time.Sleep(time.Minute)
		Check(t, client.WaitPending(Bounded(t)))
	})
}
