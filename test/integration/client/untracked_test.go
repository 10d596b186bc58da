package client_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A prefix is left out while the client runs, and taken back. Reads below it are never stale, whoever writes; L1 goes on with the others.
func TestSetUntracked(t *testing.T) {
	t.Parallel()
	const busy, calm = "busy:", "calm:"
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	options.Prefixes = []string{busy, calm}
	client := Open(t, options)
	caches := make(map[string]*nearcache.Cache[string])
	for _, prefix := range options.Prefixes {
		caches[prefix] = NewCache(t, client, nearcache.Config[string]{Name: prefix, Prefix: prefix, Codec: nearcache.String()})
		server.Do(t, "SET", prefix+"k", "old")
		Warm(t, caches[prefix], "k", "old")
	}

	Check(t, client.SetUntracked(busy))
	late := NewCache(t, client, nearcache.Config[string]{Name: "late", Prefix: busy + "late:", Codec: nearcache.String()})
	Eventually(t, "there is a new link", func() bool { return client.Stats().Link.Reconnects >= 1 && client.Health().Ready })
	Eventually(t, "L1 has all of the other prefix", func() bool { return InLocal(caches[calm], "k") })
	announced := client.Stats().Caches[busy].Announced
	for i := range 20 {
		value := fmt.Sprint(i)
		for key, cache := range map[string]*nearcache.Cache[string]{"k": caches[busy], "late:k": late} {
			server.Do(t, "SET", busy+key, value)
			Want(t, cache, "k", value)
		}
		Want(t, caches[calm], "k", "old")
	}
	Fence(t, client)
	if stats := client.Stats(); stats.Caches[busy].Announced != announced || stats.Caches[busy].LocalHits+stats.Caches["late"].LocalHits > 1 {
		t.Errorf("%+v", stats.Caches)
	}

	Check(t, client.SetUntracked())
	Eventually(t, "there is a new link", func() bool { return client.Stats().Link.Reconnects >= 2 && client.Health().Ready })
	for _, cache := range []*nearcache.Cache[string]{caches[busy], late} {
		Warm(t, cache, "k", "19")
	}
	server.Do(t, "SET", busy+"k", "new")
	Fence(t, client)
	Want(t, caches[busy], "k", "new")
}

// A load that another node has begun is waited for, although its end is not announced.
func TestLeaseUnderAnUntrackedPrefix(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	stop := NewCheckpoint(t)
	nodes, clients := make([]*nearcache.Cache[string], 2), make([]*nearcache.Client, 2)
	for i := range nodes {
		options := OptionsFor(server)
		options.Prefixes = []string{Prefix, "calm:"}
		clients[i] = Open(t, options)
		Check(t, clients[i].SetUntracked(Prefix))
		nodes[i] = StringCache(t, clients[i], func(context.Context, string) (string, error) {
			stop.Pass()
			return "loaded", nil
		})
	}
	stop.Arm()
	first := Reading(t.Context(), nodes[0], "k")
	Receive(t, "the load has begun", stop.Reached)
	second := Reading(t.Context(), nodes[1], "k")
	Eventually(t, "the other node waits", func() bool { return StatsOf(clients[1]).LeaseWaits > 0 })
	stop.Release()
	for _, answers := range []<-chan Answer{first, second} {
		if a := Receive(t, "the item", answers); a.Err != nil || a.Value != "loaded" {
			t.Errorf("%+v", a)
		}
	}
}

func TestSetUntrackedRefuses(t *testing.T) {
	t.Parallel()
	options := OptionsFor(redistest.Start(t, redistest.Config{}))
	options.Prefixes = []string{"a:", "b:"}
	client := Open(t, options)
	Mentions(t, client.SetUntracked("a:x:"), `"a:x:"`, "Options.Prefixes", "their own prefixes")
	Mentions(t, client.SetUntracked("a:", "b:"), "leave one", "SetBypass")
	if reconnects := client.Stats().Link.Reconnects; reconnects != 0 {
		t.Errorf("%d links were made anew for nothing", reconnects)
	}
	CloseNode(t, client)
	if err := client.SetUntracked("a:"); !errors.Is(err, nearcache.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}
