package client_test

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// TestRoundTripsFromOpenToFirstAnswer counts the round trips that a new node waits for until it has loaded an item.
// A dial takes no time here, so TCP and TLS handshakes are not counted.
//
// Open identifies the server, sends the handshake of rueidis, enables tracking, and proves it with a test write.
// Get opens an exclusive connection in three round trips, and then fetches, leases and stores the item.
func TestRoundTripsFromOpenToFirstAnswer(t *testing.T) {
	t.Parallel()
	const roundTrip = time.Millisecond
	for _, test := range []struct {
		name          string
		tracking      nearcache.TrackingPolicy
		maxLoads      int
		tag           string // of the item, or empty for a cache without tags
		oneConnection bool
		open, atMost  int // until Open returns, and until Get returns
	}{
		{name: "default", open: 4, atMost: 10},
		{name: "MaxConcurrentLoads", maxLoads: 4, open: 4, atMost: 10},
		{name: "per-key tracking", tracking: nearcache.RequireKeyTracking, open: 6, atMost: 9},
		// Commands run side by side here. rueidis picks their shared connections at random, and may have to dial them.
		{name: "a new tag", tag: "new", open: 4, atMost: 13},
		// With one data connection, no command waits for a dial.
		{name: "one connection, a new tag", tag: "new", oneConnection: true, open: 4, atMost: 8},
		{name: "one connection, a tag in Redis", tag: "other", oneConnection: true, open: 4, atMost: 8},
		{
			name: "per-key tracking, a new tag", tracking: nearcache.RequireKeyTracking,
			tag: "new", oneConnection: true, open: 6, atMost: 10,
		},
		{
			name: "per-key tracking, a tag in Redis", tracking: nearcache.RequireKeyTracking,
			tag: "other", oneConnection: true, open: 6, atMost: 10,
		},
	} {
		RunVirtual(t, test.name, func(t *testing.T) {
			server := StartMemory(t)
			options := OptionsFor(server)
			options.Tracking = test.tracking
			options.Redis.PipelineMultiplex = 2 // the default on a machine with four cores or more
			if test.oneConnection {
				OneConnection(&options)
			}
			load := func(client *nearcache.Client, key string) {
				config := nearcache.Config[string]{Load: new(Versions).Load, MaxConcurrentLoads: test.maxLoads}
				if test.tag != "" {
					WantTagged(t, NewTagged(t, client, config), key, "0 "+key)
				} else {
					Want(t, NewCache(t, client, config), key, "0 "+key)
				}
			}
			load(Open(t, options), "other/1") // Redis now has the scripts, as in a running fleet

			server.SetLatency(roundTrip / 2)
			began := time.Now()
			client := Open(t, options)
			opened := int(time.Since(began) / roundTrip)
			load(client, test.tag+"/2")
			answered := int(time.Since(began) / roundTrip)
			if opened != test.open || answered > test.atMost {
				t.Errorf("Open returned after %d round trips and Get after %d, want %d and at most %d",
					opened, answered, test.open, test.atMost)
			}
		})
	}
}
