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

const refillItems = 4000

// loseL1 fills L1, and makes the node reconnect and refill it. Each reply then takes 200 ms.
func (n *node) loseL1(t *testing.T, starved bool) {
	t.Helper()
	SetAll(t, n.redis, Numbered(Prefix+"item", refillItems), func(int) string { return "old" })
	Fence(t, n.client)
	_, err := n.cache.GetMany(t.Context(), Numbered("item", refillItems))
	Check(t, err)
	n.starved.Store(starved)
	n.redis.DelayReplies(200 * ms)
	n.redis.Refuse(memory.Links)
	n.redis.Cut(memory.Links)
	n.redis.Refuse(memory.None)
}

func (n *node) refilled() bool { return n.client.Stats().Losses.Refilled >= refillItems }

func TestOnlyAStarvedRefillRests(t *testing.T) {
	bothWays(t, func(t *testing.T, starved bool) {
		n := newNode(t, setup{})
		n.loseL1(t, starved)
		time.Sleep(3 * time.Second)
		if n.refilled() == starved {
			t.Errorf("after 3 s: %+v", n.client.Stats().Losses)
		}
		Eventually(t, "L1 is refilled", n.refilled)
	})
}

func TestRefillDoesNotRestForTheNetworksTime(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.redis.DelayLinks(200 * ms)
		time.Sleep(5 * time.Second) // the node learns the distance
		n.loseL1(t, true)
		Eventually(t, "the refill begins", func() bool { return n.client.Stats().Losses.Refilled > 0 })
		time.Sleep(7 * time.Second) // allows for one rest, after a batch that had to dial
		if !n.refilled() {
			t.Errorf("after 7 s: %+v", n.client.Stats().Losses)
		}
	})
}

func TestCloseWaitsForNoRest(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.loseL1(t, true)
		Eventually(t, "the refill begins", func() bool { return n.client.Stats().Losses.Refilled > 0 })
		Check(t, n.client.Close(within(t, time.Second)))
	})
}
