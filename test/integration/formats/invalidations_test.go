package formats_test

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// joinBus opens a node on a new network in memory.
func joinBus(t *testing.T, options nearcache.Options) (*broadcast.Network, *nearcache.Client) {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	options.Bus = newBus(t, network.Transport())
	return network, Open(t, options)
}

// wantEvicted fails the test unless the sample changes exactly the given items of a node without Redis.
func wantEvicted(t *testing.T, s sample, evicted map[string]bool) {
	network, client := joinBus(t, nearcache.Options{})
	cache := StringCache(t, client, Always("old"))
	for key := range evicted {
		Warm(t, cache, key, "old")
	}
	s.send(t, network)
	for key, want := range evicted {
		if got := !InLocal(cache, key); got != want {
			t.Errorf("%q is evicted: %v, want %v", key, got, want)
		}
	}
}

// A node empties L1 after a message that it does not understand. So the item "c" shows that it has understood.
func evictsKeys(t *testing.T, s sample) {
	wantEvicted(t, s, map[string]bool{"a": true, "b\xff": true, "c": false})
}

func evictsEverything(t *testing.T, s sample) {
	wantEvicted(t, s, map[string]bool{"a": true, "c": true})
}

func evictsTag(t *testing.T, s sample) {
	network, client := joinBus(t, nearcache.Options{})
	var source Versions
	tagged := newTagged(t, client, tenantTags, source.Load)
	WantTagged(t, tagged, "7/a", "0 7/a")
	WantTagged(t, tagged, "8/a", "0 8/a")
	source.Now.Add(1)
	s.send(t, network)
	WantTagged(t, tagged, "7/a", "1 7/a")
	WantTagged(t, tagged, "8/a", "0 8/a")
}

func adoptsBypass(t *testing.T, s sample) {
	network, client := joinBus(t, nearcache.Options{})
	cache := StringCache(t, client, Always("old"))
	s.send(t, network)
	if got := cache.Bypass(); got != nearcache.BypassL1 {
		t.Errorf("the bypass is %v, want BypassL1", got)
	}
}

const keptInRedis, deletedInRedis = true, false

// besideRedis checks how a node with Redis treats a deletion, which depends on the header nearcache-redis. reason is a
// part of Health.Reason, or "" if there must be none.
func besideRedis(kept bool, reason string) opener {
	return func(t *testing.T, s sample) {
		server := StartRedis(t)
		options := OptionsFor(server)
		Degrading(&options, time.Second)
		network, client := joinBus(t, options)
		Check(t, StringCache(t, client, Always("loaded")).Set(t.Context(), "a", "old"))
		s.send(t, network)
		if _, stored := Stored(t, server, Prefix+"a"); stored != kept {
			t.Errorf("Redis has the item: %v, want %v", stored, kept)
		}
		if got := client.Health().Reason; !strings.Contains(got, reason) || reason == "" && got != "" {
			t.Errorf("Health.Reason is %q, want %q", got, reason)
		}
	}
}
