package starvation_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestOnlyAStarvedNodeOutwaitsALateHeartbeat(t *testing.T) {
	t.Parallel()
	for name, options := range map[string]func(*nearcache.Options){"BCAST": nil, "per key": TrackKeys} {
		t.Run(name, func(t *testing.T) {
			bothWays(t, func(t *testing.T, starved bool) {
				n := newNode(t, setup{options: options})
				n.starved.Store(starved)
				n.redis.Freeze(memory.Links)
				time.Sleep(2 * nearcache.DefaultRemoteTimeout)
				n.redis.Freeze(memory.None)
				AwaitReady(t, n.client)
				if kept := n.client.Stats().Link.Reconnects == 0; kept != starved {
					t.Errorf("the node has kept its connection: %v", kept)
				}
			})
		})
	}
}

func TestStarvedNodeGivesUpADeadConnection(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.starved.Store(true)
		n.redis.Freeze(memory.Links)
		time.Sleep(250*ms + nearcache.DefaultRemoteTimeout + patience + ms)
		if n.logged("no reply within 1s (Options.RemoteTimeout), while this process lacked CPU time") != 1 {
			t.Errorf("the log has: %s", &n.log)
		}
		n.redis.Freeze(memory.None)
	})
}

// A slowBroker delays each fence.
type slowBroker struct {
	broadcast.Fencer
	delay atomic.Int64
}

func (b *slowBroker) Fence(ctx context.Context, topic string) error {
	if err := background.Pause(ctx, time.Duration(b.delay.Load())); err != nil {
		return err
	}
	return b.Fencer.Fence(ctx, topic)
}

func newBusNode(t *testing.T) (*node, *slowBroker) {
	t.Helper()
	broker := &slowBroker{Fencer: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport().(broadcast.Fencer)}
	bus, err := broadcast.New(broadcast.Options{Transport: broker})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	onBus := func(o *nearcache.Options) { o.Bus, o.Tracking = bus, nearcache.RequireBus }
	return newNode(t, setup{options: onBus}), broker
}

func TestOnlyAStarvedNodeOutwaitsALateBroker(t *testing.T) {
	bothWays(t, func(t *testing.T, starved bool) {
		n, broker := newBusNode(t)
		n.starved.Store(starved)
		broker.delay.Store(int64(1500 * ms))
		time.Sleep(2 * time.Second)
		if blamed := n.logged("the bus confirms no messages") > 0; blamed == starved {
			t.Errorf("the log has: %s", &n.log)
		}
	})
}

// Neither the heartbeat that is still running nor the one before it makes a starved reader fetch.
func TestOnlyAStarvedReaderWaitsForALateBroker(t *testing.T) {
	bothWays(t, func(t *testing.T, starved bool) {
		n, broker := newBusNode(t)
		n.starved.Store(starved)
		broker.delay.Store(int64(700 * ms))
		n.awaitUnconfirmed(t)
		before, began := n.fetches(), time.Now()
		Want(t, n.cache, "k", "old")
		if fetched := n.fetches() > before; fetched == starved {
			t.Errorf("the read has fetched: %v", fetched)
		}
		if took := time.Since(began); !starved && took > ms {
			t.Errorf("the read has waited %v for a broker that was known to be slow", took)
		}
	})
}

func TestStarvedReadersStopWaitingForABrokerThatStaysSlow(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n, broker := newBusNode(t)
		n.starved.Store(true)
		const delay = 700 * ms
		broker.delay.Store(int64(delay))
		time.Sleep(9 * delay)
		for range 100 {
			_, err := n.cache.Get(within(t, 100*ms), "k")
			Check(t, err)
			time.Sleep(20 * ms)
		}
	})
}

// The replies of the handshake together take longer than Dialer.Timeout.
func TestOnlyAStarvedNodeOutwaitsALateHandshake(t *testing.T) {
	bothWays(t, func(t *testing.T, starved bool) {
		n := newNode(t, setup{options: func(o *nearcache.Options) { o.Redis.Dialer.Timeout = 500 * ms }})
		n.starved.Store(starved)
		n.redis.DelayReplies(400 * ms)
		n.redis.Cut(memory.Links)
		time.Sleep(5 * time.Second)
		if live := n.client.Stats().Link.Live; live != starved {
			t.Errorf("the connection is live: %v\n%s", live, n.log.String())
		}
	})
}

func TestStarvedNodeGivesUpASilentHandshake(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newNode(t, setup{})
		n.starved.Store(true)
		n.redis.Freeze(memory.Links)
		defer n.redis.Freeze(memory.None)
		n.redis.Cut(memory.Links)
		time.Sleep(3*nearcache.DefaultRemoteTimeout + patience)
		if n.logged("no reply within 2s (Options.Redis.Dialer.Timeout)") == 0 {
			t.Errorf("the attempt has not ended:\n%s", n.log.String())
		}
	})
}
