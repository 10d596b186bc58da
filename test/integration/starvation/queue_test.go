package starvation_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// loseRedis returns when the node knows that Redis hangs, so that its misses go straight to the loader.
func (n *node) loseRedis(t *testing.T) {
	t.Helper()
	n.redis.Freeze(memory.All)
	t.Cleanup(func() { n.redis.Freeze(memory.None) })
	AwaitDown(t, n.client)
	Want(t, n.cache, "k", "old")
	n.loads.Store(0)
}

func (n *node) reconnect(t *testing.T) {
	t.Helper()
	n.redis.Freeze(memory.Links)
	AwaitDown(t, n.client)
	n.redis.Freeze(memory.None)
	AwaitReady(t, n.client)
}

// stallHeartbeatsForLong keeps the tracking connection, because a starved node outwaits its heartbeat.
func (n *node) stallHeartbeatsForLong(t *testing.T) {
	t.Helper()
	n.starved.Store(true)
	n.redis.Freeze(memory.Links)
	t.Cleanup(func() { n.redis.Freeze(memory.None) })
	n.awaitUnconfirmed(t)
}

// startMisses begins reads of another cache, whose loads last until the test ends.
func (n *node) startMisses(t *testing.T, count int) {
	t.Helper()
	stuck := NewCache(t, n.client, nearcache.Config[string]{
		Name: "stuck", Prefix: Prefix + "stuck:", LoadTimeout: time.Hour,
		Load: func(context.Context, string) (string, error) {
			<-t.Context().Done()
			return "", nearcache.ErrNotFound
		},
	})
	for _, key := range Numbered("item", count) {
		answer := Reading(t.Context(), stuck, key)
		t.Cleanup(func() { <-answer })
	}
	synctest.Wait()
}

func (n *node) beIdle(t *testing.T) {
	extension.NodeOf(n.client).Starvation.AwaitIdle(t.Context(), func() error { return nil })
}

// beBusy gives the node many misses, and makes it overloaded. It has just been idle, and is so again after a time.
func (n *node) beBusy(t *testing.T, lasts time.Duration) {
	t.Helper()
	n.startMisses(t, 20)
	n.starved.Store(false)
	n.beIdle(t)
	n.starved.Store(true)
	n.overload(t)
	time.AfterFunc(lasts, func() { n.starved.Store(false) })
}

func TestOnlyARecoveringNodeDelaysItsMissesUntilItIsIdle(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		fault func(*node, *testing.T)
		waits bool
	}{
		"Redis hangs":         {(*node).loseRedis, true},
		"heartbeats are late": {(*node).stallHeartbeatsForLong, true},
		"just reconnected":    {(*node).reconnect, true},
		"healthy":             {func(*node, *testing.T) {}, false},
		"reconnected long ago": {func(n *node, t *testing.T) {
			n.reconnect(t)
			time.Sleep(time.Minute)
		}, false},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			n := newNode(t, setup{})
			test.fault(n, t)
			n.beBusy(t, 5*period)
			began := time.Now()
			Want(t, n.cache, "cold", "old")
			if took := time.Since(began); took >= 5*period != test.waits || took > 7*period {
				t.Errorf("the miss took %v", took)
			}
		})
	}
}

func TestQueuedReaderWithoutTimeCausesNoWork(t *testing.T) {
	t.Parallel()
	for name, s := range map[string]setup{"defaults": {}, "FailSafe": withFailSafe} {
		RunVirtual(t, name, func(t *testing.T) {
			n := newNode(t, s)
			n.loseRedis(t)
			n.beBusy(t, 10*period)
			_, err := n.cache.Get(within(t, 3*period), "cold")
			_, batchErr := n.cache.GetMany(within(t, 3*period), []string{"cold", "colder"})
			time.Sleep(10 * period)
			if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(batchErr, context.DeadlineExceeded) {
				t.Errorf("got %v and %v", err, batchErr)
			}
			if loads := n.loads.Load(); loads > 0 {
				t.Errorf("%d loads", loads)
			}
		})
	}
}

// The tests below are the victims.

// The node is never idle, but not because of its misses.
func TestFewMissesAreNotQueued(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.loseRedis(t)
		n.startMisses(t, 10)
		n.overload(t)
		n.starved.Store(true)
		for _, key := range Numbered("item", 50) {
			n.source.Set(key, "old")
			_, err := n.cache.Get(within(t, period/2), key)
			Check(t, err)
		}
	})
}

// The node has many misses, but its own work is why it is never idle.
func TestAlwaysBusyNodeMeetsItsDeadlinesAfterAReconnect(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.reconnect(t)
		n.startMisses(t, 20)
		n.starved.Store(true)
		n.overload(t)
		for _, key := range Numbered("item", 50) {
			n.source.Set(key, "old")
			_, err := n.cache.Get(within(t, 4*period), key)
			Check(t, err)
			time.Sleep(period)
		}
	})
}

// Such a client has no watermark, which is no fault.
func TestHealthyNodeWithOnlyABusQueuesNoMiss(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		onBus := NewBusNode(t, network, 0, func(string) (string, error) { return "old", nil })
		n := &node{client: onBus.Client, cache: onBus.Cache}
		extension.NodeOf(n.client).Starvation.Yield = n.yield
		time.Sleep(5 * time.Second)
		n.beBusy(t, 10*period)
		_, err := n.cache.Get(within(t, 3*period), "cold")
		Check(t, err)
	})
}

// The node has CPU time left, and its loads are only slow.
func TestQueueDoesNotLimitSlowLoads(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.loseRedis(t)
		n.startMisses(t, 20)
		n.overload(t)
		n.loadTime.Store(int64(5 * period))
		var answers []<-chan Answer
		for _, key := range Numbered("item", 50) {
			n.source.Set(key, "old")
			answers = append(answers, Reading(within(t, 6*period), n.cache, key))
		}
		for _, answer := range answers {
			Check(t, (<-answer).Err)
		}
	})
}

func TestQueueDelaysNoHit(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		servesStale := func(o *nearcache.Options) { o.OnDisconnect, o.StaleLimit = nearcache.ServeStale, time.Minute }
		n := newNode(t, setup{options: servesStale})
		n.loseRedis(t)
		n.beBusy(t, 10*period)
		began := time.Now()
		Want(t, n.cache, "k", "old")
		if took := time.Since(began); took > 0 {
			t.Errorf("the stale hit took %v", took)
		}
	})
}

func TestQueueDelaysNoReadThatAsksOnlyL1(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.loseRedis(t)
		n.beBusy(t, 10*period)
		_, err := n.cache.Get(within(t, 3*period), "cold", nearcache.NoLoad(), nearcache.BypassRedis)
		if !errors.Is(err, nearcache.ErrNotCached) {
			t.Errorf("got %v", err)
		}
	})
}

func TestQueueDelaysNoReaderOfARunningLoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.loseRedis(t)
		n.loadTime.Store(int64(6 * period))
		leader := Reading(t.Context(), n.cache, "cold")
		n.beBusy(t, 10*period)
		_, err := n.cache.Get(within(t, 3*period), "cold")
		Check(t, errors.Join(err, (<-leader).Err))
	})
}

// Such a write first reads the generations of its tags.
func TestQueueDelaysNoTaggedWrite(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		config := nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "tagged:"}
		tagged, err := nearcache.NewTagged(n.client, config, Tenants)
		Check(t, err)
		n.reconnect(t)
		n.beBusy(t, 10*period)
		Check(t, tagged.Set(within(t, 3*period), "7/42", "new"))
		Check(t, tagged.Delete(within(t, 3*period), "8/42"))
	})
}

func TestCloseEndsTheWaitInTheQueue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.reconnect(t)
		n.beBusy(t, time.Minute)
		answers := []<-chan Answer{Reading(t.Context(), n.cache, "cold"), Reading(t.Context(), n.cache, "colder")}
		synctest.Wait()
		began := time.Now()
		Check(t, n.cache.Close(t.Context()))
		for _, answer := range answers {
			if err := (<-answer).Err; !errors.Is(err, nearcache.ErrClosed) || time.Since(began) > period {
				t.Errorf("got %v after %v", err, time.Since(began))
			}
		}
	})
}

func TestQueueDelaysNoReadOfALoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		var took time.Duration
		outer := NewCache(t, n.client, nearcache.Config[string]{
			Name: "outer", Prefix: Prefix + "outer:",
			Load: func(ctx context.Context, key string) (string, error) {
				n.beBusy(t, 10*period)
				defer func(began time.Time) { took = time.Since(began) }(time.Now())
				return n.cache.Get(ctx, key)
			},
		})
		n.reconnect(t)
		Want(t, outer, "cold", "old")
		if took >= period {
			t.Errorf("the loader's read took %v", took)
		}
	})
}

// The reader leaves the queue after FailSafe's check for deletions was due.
func TestQueuedReaderGetsNoDeletedValue(t *testing.T) {
	t.Parallel()
	for busy := period; busy < 6*period; busy += period / 2 {
		RunVirtual(t, busy.String(), func(t *testing.T) {
			n := newNode(t, withFailSafe)
			n.reconnect(t)
			Warm(t, n.cache, "k", "old")
			n.missDeletion(t)
			n.loadTime.Store(int64(time.Second))
			n.beBusy(t, busy)
			if value, err := n.cache.Get(within(t, 6*period), "k"); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %q, %v", value, err)
			}
		})
	}
}

// The overload has ended, but the queue still has a reader. Its turns are neither idle nor late. A second reader leaves
// it just after FailSafe's answer was due, and has no time to check for deletions.
func TestReaderFromTheEndOfTheQueueGetsNoDeletedValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, withFailSafe)
		n.startMisses(t, 20)
		n.missDeletion(t)
		n.starved.Store(false)
		AwaitDown(t, n.client)
		time.Sleep(2 * time.Second)
		n.redis.DelayReplies(ms)
		n.beIdle(t)
		for range 5 {
			time.Sleep(period)
			n.wakeLate(t.Context())
		}
		n.busyUntil.Store(new(time.Now().Add(302 * ms)))
		first := Reading(t.Context(), n.cache, "cold")
		time.Sleep(210 * ms)
		if value, _ := n.cache.Get(within(t, period), "k"); value == "old" {
			t.Error("the deleted item is served")
		}
		<-first
	})
}
