package observe_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/localcache"
)

// explained returns an explanation whose text has the words.
func explained[V any](t *testing.T, cache *nearcache.Cache[V], key string, words ...string) nearcache.Explanation {
	t.Helper()
	e := cache.Explain(t.Context(), key)
	says(t, e, words...)
	return e
}

func says(t *testing.T, e nearcache.Explanation, words ...string) {
	t.Helper()
	for _, word := range words {
		if !strings.Contains(e.String(), word) {
			t.Errorf("%q is not in: %v", word, e)
		}
	}
}

func TestExplain(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Bound })
		stop := NewCheckpoint(t)
		defer stop.Release()
		loading := NewCache(t, n.Client, nearcache.Config[string]{
			Name: "loading", Prefix: Prefix + "l:", Codec: nearcache.String(), NegativeTTL: time.Hour,
			Load: func(_ context.Context, key string) (string, error) {
				stop.Pass()
				return "", nearcache.ErrNotFound
			},
		})

		if e := explained(t, n.Cache, "nothing", `"test:nothing"`, "L1 has nothing", "Redis has nothing"); e.Local.Present || e.Remote.Present || e.LastInvalidation != nil {
			t.Errorf("%+v", e)
		}

		var e nearcache.Explanation
		Eventually(t, "L1 serves", func() bool {
			Want(t, n.Cache, "k", "old")
			e = n.Cache.Explain(t.Context(), "k")
			return e.Local.Servable
		})
		if says(t, e, "L1 serves it", "Redis holds 3 bytes", "no expiry"); e.Local.Epoch != e.Link.Epoch || !e.Link.Live || e.Remote.Bytes != 3 || e.Remote.TTL >= 0 {
			t.Errorf("%+v", e)
		}

		n.Write(t, "new")
		Fence(t, n.Client)
		if e := explained(t, n.Cache, "k", "L1 has nothing", "last evicted", "tracking"); e.LastInvalidation == nil || e.LastInvalidation.Cause != localcache.Tracking {
			t.Errorf("%+v", e)
		}

		Warm(t, n.Cache, "k", "new")
		Check(t, n.Cache.Set(t.Context(), "k", "mine"))
		Fence(t, n.Client)
		if e := explained(t, n.Cache, "k", "L1 has nothing", "last evicted", "local", "left"); e.Remote.TTL <= 0 || e.Remote.TTL > nearcache.DefaultTTL {
			t.Errorf("%+v", e)
		}

		stop.Arm()
		ended := Reading(t.Context(), loading, "k")
		Receive(t, "the loader runs", stop.Reached)
		if e := explained(t, loading, "k", "a load holds the lease", "left"); !e.Remote.Leased || e.Remote.Present {
			t.Errorf("%+v", e)
		}
		stop.Release()
		Receive(t, "the load ends", ended)
		if e := explained(t, loading, "k", "remembers that there is none", "left"); !e.Remote.Negative || e.Remote.Present || e.Remote.Leased {
			t.Errorf("%+v", e)
		}

		explained(t, n.Cache, "", "invalid key")

		Warm(t, n.Cache, "k", "mine")
		loads := StatsOf(n.Client)
		n.Proxy.Hold(WholeLink...)
		Eventually(t, "L1 lacks certainty", func() bool { return !InLocal(n.Cache, "k") })
		if e := explained(t, n.Cache, "k", "after a fence", "Redis holds"); !e.Local.Present || e.Local.State != localcache.Servable || e.Link.Staleness <= Bound {
			t.Errorf("%+v", e)
		}
		AwaitDown(t, n.Client)
		if e := n.Cache.Explain(t.Context(), "k"); e.Local.Servable || e.Local.Present && !strings.Contains(e.String(), "may not serve it") || e.Link.Live {
			t.Errorf("%+v", e)
		}
		if got := StatsOf(n.Client); got != loads {
			t.Errorf("Explain is counted: from %+v to %+v", loads, got)
		}

		CloseNode(t, n.Client)
		if e := explained(t, n.Cache, "k", "closed"); !errors.Is(e.Remote.Err, nearcache.ErrClosed) {
			t.Errorf("%+v", e)
		}
	})
}

func TestExplainAgreesWithGet(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := StringCache(t, client, nil)
	server.Do(t, "LPUSH", Prefix+"list", "v")
	explained(t, cache, "list", "holds a list")
	server.Do(t, "SET", Prefix+"k", "v")
	Fence(t, client)
	for range 50 {
		servable := cache.Explain(t.Context(), "k").Local.Servable
		before := StatsOf(client).LocalHits
		Want(t, cache, "k", "v")
		if hit := StatsOf(client).LocalHits > before; servable && !hit {
			t.Error("L1 was said to serve, and did not")
		}
	}
}

func TestExplainKnowsThatL1IsBypassed(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := StartNetwork(t, nil)
		n.Cache.SetBypass(nearcache.BypassL1)
		if e := explained(t, n.Cache, "k", "bypass"); e.Local.Servable || e.Tier() != "redis" {
			t.Errorf("%s: %v", e.Tier(), e)
		}
		n.Cache.SetBypass(0)
		explained(t, n.Cache, "k", "L1 serves it")
	})
}
