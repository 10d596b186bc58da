package starvation_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestSlowRoundTripCausesNoHedgeInAStarvedNode(t *testing.T) {
	bothWays(t, func(t *testing.T, starved bool) {
		n := newNode(t, setup{})
		n.redis.Do(t, "SET", Prefix+"cold", "old")
		Fence(t, n.client)
		n.starved.Store(starved)
		n.redis.DelayReplies(800 * ms)
		_, err := n.cache.Get(within(t, time.Second), "cold")
		Check(t, err)
		if hedged := n.loads.Load() > 0; hedged == starved {
			t.Errorf("the read has hedged: %v", hedged)
		}
	})
}

func TestReaderHedgesOnceTheNodeHasCPUTimeAgain(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.starved.Store(true)
		n.redis.Freeze(memory.All)
		defer n.redis.Freeze(memory.None)
		n.awaitUnconfirmed(t)
		time.AfterFunc(600*ms, func() { n.starved.Store(false) })
		_, err := n.cache.Get(within(t, time.Second), "k")
		Check(t, err)
	})
}

func TestStarvedReaderStillHedgesBesideALargerBatch(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{config: nearcache.Config[string]{
			LoadMany: func(ctx context.Context, keys []string) (map[string]string, error) {
				if len(keys) > 1 {
					<-ctx.Done()
				}
				return map[string]string{keys[0]: "old"}, ctx.Err()
			},
		}})
		go func() { _, _ = n.cache.GetMany(t.Context(), []string{"cold", "other"}) }()
		time.Sleep(10 * ms)
		n.starved.Store(true)
		_, err := n.cache.Get(within(t, time.Second), "cold")
		Check(t, err)
	})
}

// The heartbeats are late too, but the tracking connection is still up.
func TestTimeoutOpensNoCircuitInAStarvedNode(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.starved.Store(true)
		n.redis.Freeze(memory.All)
		defer n.redis.Freeze(memory.None)
		Want(t, n.cache, "cold", "old")
		if !n.client.Stats().Link.Live {
			t.Fatal("the connection is down")
		}
		if extension.NodeOf(n.client).Servers.Of(Prefix, "cold").Send.Circuit.IsOpen() {
			t.Error("the circuit is open")
		}
	})
}

func TestOnlyAStarvedRefillRests(t *testing.T) {
	bothWays(t, func(t *testing.T, starved bool) {
		n := newNode(t, setup{})
		keys := Numbered("item", 3000)
		SetAll(t, n.redis, Numbered(Prefix+"item", len(keys)), func(int) string { return "old" })
		Fence(t, n.client)
		_, err := n.cache.GetMany(t.Context(), keys)
		Check(t, err)
		n.starved.Store(starved)
		n.redis.DelayReplies(200 * ms)
		n.redis.Refuse(memory.Links)
		n.redis.Cut(memory.Links)
		n.redis.Do(t, "SET", Prefix+"other", "new") // so that L1 cannot resume
		n.redis.Refuse(memory.None)
		refilled := func() bool { return n.client.Stats().Losses.Refilled >= uint64(len(keys)) }
		time.Sleep(3 * time.Second)
		if refilled() == starved {
			t.Errorf("after 3 s: %+v", n.client.Stats().Losses)
		}
		Eventually(t, "L1 is refilled", refilled)
	})
}
