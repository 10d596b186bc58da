package read_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// bench/README.md#the-cost-of-a-reload explains these numbers. Each fetch sends one PTTL, and nothing else does.
func TestFetchesOfAReloadOnThreeNodes(t *testing.T) {
	t.Parallel()
	const queryTime = 10 * roundTripTime
	for name, c := range map[string]struct {
		othersReadAfter time.Duration
		want            int
	}{
		"the others read after the load":  {2 * queryTime, 4},
		"the others read during the load": {queryTime / 2, 6},
		"all nodes try for the lease":     {roundTripTime / 10, 8},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			config := nearcache.Config[string]{MaxConcurrentLoads: 4}
			config.Load = func(_ context.Context, key string) (string, error) {
				time.Sleep(queryTime)
				return key, nil
			}
			var nodes [3]*nearcache.Cache[string]
			for i := range nodes {
				options := OptionsFor(server)
				OneConnection(&options)
				nodes[i] = NewCache(t, Open(t, options), config)
			}
			server.SetLatency(roundTripTime / 2)
			server.DelayReplies(time.Microsecond) // a push arrives before the reply of its write

			// Three reads are more than a node needs to fill its L1.
			readEverywhere := func() {
				var readers sync.WaitGroup
				for i, cache := range nodes {
					readers.Go(func() {
						if i > 0 {
							time.Sleep(c.othersReadAfter)
						}
						for range 3 {
							if value, err := cache.Get(t.Context(), "k"); value != "k" || err != nil {
								t.Errorf("node %d has read %q, %v", i, value, err)
							}
						}
					})
				}
				readers.Wait()
			}
			readEverywhere()
			Check(t, nodes[0].Delete(t.Context(), "k"))
			time.Sleep(roundTripTime)
			before := Calls(t, server, "pttl")
			readEverywhere()
			if got := Calls(t, server, "pttl") - before; got != c.want {
				t.Errorf("the reload took %d fetches, want %d", got, c.want)
			}
		})
	}
}
