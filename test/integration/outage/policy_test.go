package outage_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// While the link is down and Redis is not, the policy decides.

func TestBypassLocal(t *testing.T) {
	t.Parallel()
	n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
	var loads atomic.Int64
	loading := NewCache(t, n.Client, nearcache.Config[string]{Name: "loading", Prefix: Prefix + "l:", Codec: nearcache.String(),
		Load: func(context.Context, string) (string, error) { loads.Add(1); return "loaded", nil }})
	n.Proxy.RefuseLinks(true)
	AwaitDown(t, n.Client)
	filled, before := n.Client.Stats().Local.Fills.Accepted, StatsOf(n.Client)
	for range 5 {
		Want(t, n.Cache, "k", "old")
	}
	n.Write(t, "new")
	Want(t, n.Cache, "k", "new")
	Want(t, n.Cache, "k", "new", nearcache.Fresh())
	items, err := n.Cache.GetMany(t.Context(), []string{"k"})
	if err != nil || items["k"] != "new" {
		t.Errorf("GetMany: %v, %v", items, err)
	}
	Check(t, n.Cache.Set(t.Context(), "k", "mine"))
	Want(t, n.Cache, "k", "mine")

	// A load goes through Redis as ever.
	Want(t, loading, "k", "loaded")
	Want(t, loading, "k", "loaded")
	if loads.Load() != 1 {
		t.Errorf("%d loads", loads.Load())
	}

	after := StatsOf(n.Client)
	if after.LocalHits != before.LocalHits || after.LocalStale != 0 {
		t.Errorf("L1 was not bypassed: %+v", after)
	}
	if got := n.Client.Stats().Local.Fills.Accepted; got != filled {
		t.Errorf("%d values were stored in L1", got-filled)
	}
	n.Proxy.RefuseLinks(false)
	n.Recover(t, "mine")
}

func TestServeStale(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const limit = 3 * time.Second
		n := StartNetwork(t, func(o *nearcache.Options) {
			o.MaxStaleness = Bound
			o.OnDisconnect = nearcache.ServeStale
			o.StaleLimit = limit
		})
		n.Server.Do(t, "SET", Prefix+"unread", "remote")
		Fence(t, n.Client)
		n.Proxy.RefuseLinks(true)
		AwaitDown(t, n.Client)
		lost := time.Now()
		overwritten := n.Write(t, "new")
		AwaitPast(overwritten.Add(Bound + time.Millisecond))
		if value := Get(t, n.Cache, "k"); value != "old" {
			t.Errorf("within the limit: %q", value)
		}
		items, err := n.Cache.GetMany(t.Context(), []string{"k"})
		if err != nil || items["k"] != "old" {
			t.Errorf("GetMany: %v, %v", items, err)
		}
		if stale := StatsOf(n.Client).LocalStale; stale != 2 {
			t.Errorf("%d reads are counted as stale", stale)
		}
		// What L1 does not hold comes from Redis, and is not cached.
		filled := n.Client.Stats().Local.Fills.Accepted
		Want(t, n.Cache, "unread", "remote")
		Want(t, n.Cache, "k", "new", nearcache.Fresh()) // a bound of the caller's own comes before the policy
		if got := n.Client.Stats().Local.Fills.Accepted; got != filled {
			t.Errorf("%d values were stored in L1", got-filled)
		}
		AwaitPast(lost.Add(limit))
		Want(t, n.Cache, "k", "new")
		n.Proxy.RefuseLinks(false)
		n.Recover(t, "new")
	})
}

// L1 goes on serving behind the next link, until the node has read the item again. Whoever wants something newer gets it.
func TestServeStaleBehindTheNextLink(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, stop := StartRedis(t), NewCheckpoint(t)
		n := &Network{Server: server, Proxy: StartProxy(t, server)}
		options := OptionsFor(n.Proxy)
		options.MaxStaleness, options.OnDisconnect, options.StaleLimit = Bound, nearcache.ServeStale, Endless
		n.Client = Open(t, options)
		t.Cleanup(stop.Release) // before the client is closed
		n.Cache = NewCache(t, n.Client, stopping(stop))
		n.Write(t, "old")
		Warm(t, n.Cache, "k", "old")
		n.Proxy.RefuseLinks(true)
		AwaitDown(t, n.Client)
		asOf := time.Now()
		n.Write(t, "new")
		stop.Arm()
		n.Proxy.RefuseLinks(false)
		Receive(t, "the item is read again", stop.Reached)

		AwaitPast(asOf.Add(Bound))
		before := StatsOf(n.Client)
		item, err := n.Cache.GetItem(t.Context(), "k")
		if err != nil || item.Value != "old" || !item.Stale || item.Age < Bound || !errors.Is(item.Reason, nearcache.ErrDisconnected) {
			t.Errorf("%+v, %v", item, err)
		}
		if after := StatsOf(n.Client); after.LocalStale != before.LocalStale+1 || after.LocalHits != before.LocalHits || after.LocalMisses != before.LocalMisses {
			t.Errorf("%+v after %+v", after, before)
		}
		Want(t, n.Cache, "k", "new", nearcache.MaxStaleness(Bound))
		Want(t, n.Cache, "k", "new")
		stop.Release()
		n.Recover(t, "new")
	})
}

// A write of the node itself is read at once, whatever the policy.
func TestServeStaleReadsOwnWrites(t *testing.T) {
	t.Parallel()
	n := StartNetwork(t, func(o *nearcache.Options) {
		o.OnDisconnect = nearcache.ServeStale
		o.StaleLimit = Endless
	})
	n.Proxy.RefuseLinks(true)
	AwaitDown(t, n.Client)
	Want(t, n.Cache, "k", "old")
	Check(t, n.Cache.Set(t.Context(), "k", "mine"))
	Want(t, n.Cache, "k", "mine")
	Check(t, n.Cache.Delete(t.Context(), "k"))
	if value, err := n.Cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("%q, %v", value, err)
	}
}

// It serves also while Redis itself is away, which is what it is for.
func TestServeStaleWithoutRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) {
			o.MaxStaleness = Bound
			o.OnDisconnect = nearcache.ServeStale
			o.StaleLimit = Endless
		})
		Check(t, n.Server.Pause())
		time.Sleep(Bound + time.Millisecond)
		fencing := Reading(t.Context(), n.Cache, "k")
		synctest.Wait()
		if len(fencing) > 0 {
			t.Fatal("a read past the bound did not wait for a fence")
		}
		n.Server.Kill()
		if a := Receive(t, "the read ends", fencing); a != (Answer{Value: "old"}) {
			t.Errorf("in the moment of the loss: %+v", a)
		}
		AwaitDown(t, n.Client)
		for range 5 {
			Want(t, n.Cache, "k", "old")
		}
		if _, err := n.Cache.Get(t.Context(), "unread"); !errors.Is(err, nearcache.ErrUnavailable) {
			t.Errorf("%v", err)
		}
	})
}

func TestFailReads(t *testing.T) {
	t.Parallel()
	n := StartNetwork(t, func(o *nearcache.Options) { o.OnDisconnect = nearcache.FailReads })
	var loads atomic.Int64
	loading := NewCache(t, n.Client, nearcache.Config[string]{Name: "loading", Prefix: Prefix + "l:", Codec: nearcache.String(),
		Load: func(context.Context, string) (string, error) { loads.Add(1); return "loaded", nil }})
	n.Proxy.RefuseLinks(true)
	AwaitDown(t, n.Client)
	for _, option := range [][]nearcache.ReadOption{nil, {nearcache.Fresh()}, {nearcache.MaxStaleness(Endless)}} {
		_, err := n.Cache.Get(t.Context(), "k", option...)
		if !errors.Is(err, nearcache.ErrDisconnected) {
			t.Errorf("Get: %v", err)
		}
		Mentions(t, err, "FailReads", "Health")
	}
	items, err := n.Cache.GetMany(t.Context(), []string{"k", "l"})
	if !errors.Is(err, nearcache.ErrDisconnected) || len(items) != 0 {
		t.Errorf("GetMany: %v, %v", items, err)
	}
	if _, err := loading.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrDisconnected) || loads.Load() != 0 {
		t.Errorf("%v, %d loads", err, loads.Load())
	}
	Check(t, n.Cache.Set(t.Context(), "k", "new")) // writes go on
	n.Proxy.RefuseLinks(false)
	n.Recover(t, "new")
}

func TestPolicyNames(t *testing.T) {
	t.Parallel()
	for policy, name := range map[nearcache.DisconnectPolicy]string{
		nearcache.BypassLocal: "BypassLocal", nearcache.ServeStale: "ServeStale", nearcache.FailReads: "FailReads", 7: "DisconnectPolicy(7)",
	} {
		if got := policy.String(); got != name {
			t.Errorf("%q, want %q", got, name)
		}
	}
}
