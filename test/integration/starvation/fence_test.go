package starvation_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestOnlyAStarvedReaderWaitsForALateFence(t *testing.T) {
	bothWays(t, func(t *testing.T, starved bool) {
		n := newNode(t, setup{})
		n.starved.Store(starved)
		n.stallHeartbeats(t)
		before := n.fetches()
		Want(t, n.cache, "k", "old")
		if fetched := n.fetches() > before; fetched == starved {
			t.Errorf("the read has fetched: %v", fetched)
		}
	})
}

func TestOnlyAStarvedReaderKeepsItsDerivedValue(t *testing.T) {
	bothWays(t, func(t *testing.T, starved bool) {
		n := newNode(t, setup{})
		computations := 0
		values, err := derived.New(n.client, derived.Config[string, string]{
			Name: "copies",
			Compute: func(ctx context.Context, key string) (string, error) {
				computations++
				return n.cache.Get(ctx, key)
			},
		})
		Check(t, err)
		_, err = values.Get(t.Context(), "k")
		Check(t, err)
		n.starved.Store(starved)
		n.stallHeartbeats(t)
		_, err = values.Get(t.Context(), "k")
		Check(t, err)
		if kept := computations == 1; kept != starved {
			t.Errorf("%d computations", computations)
		}
	})
}

func TestStarvedReaderKeepsTheBound(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.starved.Store(true)
		n.redis.Freeze(memory.Links)
		n.redis.Do(t, "SET", Prefix+"k", "new")
		time.Sleep(nearcache.DefaultMaxStaleness + ms)
		began := time.Now()
		Want(t, n.cache, "k", "new")
		if took := time.Since(began); took > patience+100*ms {
			t.Errorf("the read has waited %v for a tracking connection that hangs", took)
		}
	})
}

// A fence that a reader's own deadline has ended says nothing about the server.
func TestReaderWithoutTimeSendsNoOtherReaderToRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.starved.Store(true)
		n.stallHeartbeats(t)
		before := n.fetches()
		if _, err := n.cache.Get(within(t, 80*ms), "k"); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want the deadline's error", err)
		}
		Want(t, n.cache, "k", "old")
		if n.fetches() > before {
			t.Error("the next reader has fetched")
		}
	})
}

// The victim of the patient fence: a node that is always busy, and whose pushes are really late.
func TestStarvedReadersStopWaitingForPushesThatStayLate(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.starved.Store(true)
		const delay = 700 * ms
		n.redis.DelayLinks(delay)
		time.Sleep(17 * delay) // eight heartbeats, and an INFO after each
		for range 100 {
			_, err := n.cache.Get(within(t, 100*ms), "k")
			Check(t, err)
			time.Sleep(20 * ms)
		}
	})
}

// The deadline leaves room for a fetch, but not for a fence that waits behind a heartbeat.
func TestStarvedReaderFarFromRedisStillFetches(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.redis.SetLatency(75 * ms)
		for _, key := range Numbered("absent", 20) { // the node learns the distance
			_, _ = n.cache.Get(t.Context(), key)
		}
		time.Sleep(5 * time.Second)
		n.starved.Store(true)
		for range 20 {
			_, err := n.cache.Get(within(t, 400*ms), "k", nearcache.Fresh())
			Check(t, err)
		}
	})
}

func TestHealthyNodeNeverAsksWhetherItIsLate(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.redis.SetLatency(ms)
		time.Sleep(time.Minute)
		Want(t, n.cache, "k", "old", nearcache.Fresh())
		_, err := n.cache.Get(within(t, 100*ms), "cold")
		Check(t, err)
		if yields := n.yields.Load(); yields > 0 {
			t.Errorf("the node has yielded %d times", yields)
		}
	})
}
