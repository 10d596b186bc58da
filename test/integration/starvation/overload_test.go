package starvation_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Under a CPU limit, some timers wake late in each period, while a goroutine that yields is often on time. These tests
// have such a node.

const period = 100 * ms

// overload makes a timer late in each period, until the test ends. It returns after some periods.
func (n *node) overload(t *testing.T) {
	t.Helper()
	every(t, period, n.wakeLate)
	time.Sleep(5 * period)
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

// every starts do after each interval, until the test ends.
func every(t *testing.T, interval time.Duration, do func(context.Context)) {
	ctx := t.Context()
	var running sync.WaitGroup
	running.Go(func() {
		for background.Pause(ctx, interval) == nil {
			running.Go(func() { do(ctx) })
		}
	})
	t.Cleanup(running.Wait)
}

// In the tests below, the node is late, but Redis is at fault too.

func TestOverloadedReaderHedgesWhileRedisIsSlow(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.keepAsking(t)
		n.overload(t)
		for delay := period; delay <= 8*period; delay += period { // in steps, so that the replies never stop for long
			n.redis.DelayReplies(delay)
			time.Sleep(2 * period)
		}
		_, err := n.cache.Get(within(t, 6*period), "cold")
		Check(t, err)
	})
}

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

// A batch job keeps the node busy, so a miss that waited for an idle moment would only lose time.
func TestOverloadedNodeLoadsAtOnceWhileRedisIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.redis.Freeze(memory.All)
		defer n.redis.Freeze(memory.None)
		AwaitDown(t, n.client)
		Want(t, n.cache, "k", "old")
		n.starved.Store(true)
		n.overload(t)
		const loadTime = 350 * ms
		n.loadTime.Store(int64(loadTime))
		var reads sync.WaitGroup
		for _, key := range Numbered("item", 50) {
			n.source.Set(key, "old")
			reads.Go(func() {
				if _, err := n.cache.Get(within(t, loadTime+2*lateness), key); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(ms)
		}
		reads.Wait()
	})
}
