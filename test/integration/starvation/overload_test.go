package starvation_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Under a CPU limit, some timers wake late in each period, while a goroutine that yields is often on time. These tests
// have such a node. A delay of Redis's replies stands for their wait in the run queue.

const period = 100 * ms

// overload returns once the node counts as overloaded. That lasts until the test ends or calls stop.
func (n *node) overload(t *testing.T) (stop func()) {
	t.Helper()
	stop = every(t, period, n.wakeLate)
	time.Sleep(5 * period)
	return stop
}

func (n *node) wakeLate(context.Context) {
	extension.NodeOf(n.client).Starvation.WokeLate(time.Now().Add(-lateness))
}

// keepAsking gives Redis something to answer, as other requests would.
func (n *node) keepAsking(t *testing.T) {
	t.Helper()
	send := extension.NodeOf(n.client).Servers.Of(Prefix, "k").Send
	every(t, 2*period, func(ctx context.Context) { send.Fetch(ctx, Prefix+"k") })
}

// every starts do after each interval, until the test ends or calls stop.
func every(t *testing.T, interval time.Duration, do func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for background.Pause(ctx, interval) == nil {
			running.Go(func() { do(ctx) })
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// withAndWithoutOverload runs a test for a node whose Redis holds "cold", and answers other requests. The node has
// one data connection, so that no read waits for a dial.
func withAndWithoutOverload(t *testing.T, test func(t *testing.T, n *node, overloaded bool)) {
	t.Helper()
	s := setup{options: func(o *nearcache.Options) {
		o.Redis.PipelineMultiplex, o.Redis.BlockingPoolSize = -1, 1
	}}
	bothWays(t, func(t *testing.T, overloaded bool) {
		n := newNode(t, s)
		n.redis.Do(t, "SET", Prefix+"cold", "old")
		Fence(t, n.client)
		n.keepAsking(t)
		if overloaded {
			n.overload(t)
		}
		test(t, n, overloaded)
	})
}

// slowDown delays the replies in steps, so that they never stop for long.
func (n *node) slowDown(to time.Duration) {
	for delay := period; delay <= to; delay += period {
		n.redis.DelayReplies(delay)
		time.Sleep(2 * period)
	}
}

func TestSlowRoundTripCausesNoHedgeInAnOverloadedNode(t *testing.T) {
	withAndWithoutOverload(t, func(t *testing.T, n *node, overloaded bool) {
		n.slowDown(800 * ms)
		_, err := n.cache.Get(within(t, time.Second), "cold")
		Check(t, err)
		if hedged := n.loads.Load() > 0; hedged == overloaded {
			t.Errorf("the read has hedged: %v", hedged)
		}
	})
}

func TestOnlyAnOverloadedNodeSendsItsFetchesUnpaced(t *testing.T) {
	withAndWithoutOverload(t, func(t *testing.T, n *node, overloaded bool) {
		send := extension.NodeOf(n.client).Servers.Of(Prefix, "k").Send
		n.slowDown(800 * ms)
		send.Pinned.Connector().NoteSlow(period)
		time.Sleep(2 * period)
		sent := send.Paced(within(t, period), func() error { return nil }) == nil
		if sent != overloaded {
			t.Errorf("the fetch was sent: %v", sent)
		}
	})
}

func TestOnlyAnOverloadedNodeKeepsItsBatchesLarge(t *testing.T) {
	withAndWithoutOverload(t, func(t *testing.T, n *node, overloaded bool) {
		const rounds, keys = 10, 200
		SetAll(t, n.redis, Numbered(Prefix+"item", rounds*keys), func(int) string { return "old" })
		Fence(t, n.client)
		n.slowDown(600 * ms)
		var batches atomic.Int64
		n.redis.Observe(func(command []string) {
			if command[0] == "MGET" && len(command) > 20 {
				batches.Add(1)
			}
		})
		for round := range rounds {
			batches.Store(0)
			_, err := n.cache.GetMany(t.Context(), Numbered("item", rounds*keys)[round*keys:][:keys])
			Check(t, err)
		}
		if whole := batches.Load() == 1; whole != overloaded {
			t.Errorf("the last call has sent %d batches", batches.Load())
		}
	})
}

// The tests below are the victims: the node is late, but Redis is at fault too.

func TestOverloadedReaderHedgesWhileRedisIsFrozen(t *testing.T) {
	t.Parallel()
	for name, frozen := range map[string]memory.Connections{"all connections": memory.All, "data": memory.Data} {
		RunVirtual(t, name, func(t *testing.T) {
			n := newNode(t, setup{})
			n.keepAsking(t)
			n.overload(t)
			n.redis.Freeze(frozen)
			defer n.redis.Freeze(memory.None)
			time.Sleep(ms) // for the replies in transit
			for _, key := range Numbered("item", 30) {
				n.source.Set(key, "old")
				_, err := n.cache.Get(within(t, 3*period), key)
				Check(t, err)
				time.Sleep(period)
			}
		})
	}
}

// The fetch of such a reader runs on its own goroutine, so nothing else can end it in time.
func TestOverloadedReaderMeetsALongDeadlineOnAFrozenRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.keepAsking(t)
		n.overload(t)
		n.redis.Freeze(memory.All)
		defer n.redis.Freeze(memory.None)
		_, err := n.cache.Get(within(t, 3*time.Second), "cold")
		Check(t, err)
	})
}

func TestReaderHedgesUnlessItsNodeIsOverloaded(t *testing.T) {
	t.Parallel()
	for name, disturb := range map[string]func(*testing.T, *node){
		"one pause": func(t *testing.T, n *node) { n.wakeLate(t.Context()) },
		"a hiccup now and then": func(t *testing.T, n *node) {
			every(t, 4*period, n.wakeLate)
			time.Sleep(20 * period)
		},
		"a mild CPU limit": func(t *testing.T, n *node) {
			cpu := extension.NodeOf(n.client).Starvation
			every(t, period, func(context.Context) { cpu.WokeLate(time.Now().Add(-40 * ms)) })
			time.Sleep(20 * period)
		},
		"an ended overload": func(t *testing.T, n *node) {
			n.overload(t)()
			time.Sleep(5 * period)
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			n := newNode(t, setup{})
			n.keepAsking(t)
			n.slowDown(800 * ms)
			disturb(t, n)
			_, err := n.cache.Get(within(t, 3*period), "cold")
			Check(t, err)
		})
	}
}

// The pushes are really late, and Redis answers reads at once.
func TestOverloadedNodeServesNoDeletedItem(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, withFailSafe)
		n.keepAsking(t)
		n.overload(t)
		n.missDeletion(t)
		for range 10 {
			if value, err := n.cache.Get(within(t, 600*ms), "k"); value != "new" {
				t.Fatalf("got %q, %v", value, err)
			}
			time.Sleep(period)
		}
	})
}
