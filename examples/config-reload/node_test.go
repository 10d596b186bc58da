package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// A fleet has an in-memory Redis and broker, for tests in virtual time.
type fleet struct {
	t       *testing.T
	db      database
	redis   *nearcachetest.Redis
	network *broadcast.Network
}

func newFleet(t *testing.T) *fleet {
	return &fleet{t: t, redis: nearcachetest.NewRedis(t), network: broadcast.NewNetwork(broadcast.NetworkOptions{})}
}

func (f *fleet) options(name string) nodeOptions {
	return nodeOptions{
		name: name, redis: f.redis.Option(), prefix: "settings:", transport: f.network.Transport(), load: f.db.load,
	}
}

func (f *fleet) open(options nodeOptions) *node {
	n, err := openNode(f.t.Context(), options)
	testutil.Check(f.t, err)
	f.t.Cleanup(func() { testutil.Check(f.t, n.close()) })
	return n
}

func (f *fleet) change(writer *node) {
	f.db.commit(func(s *Settings) { s.RateLimit++ })
	testutil.Check(f.t, writer.announce(f.t.Context()))
	synctest.Wait()
}

func wantVersion(t *testing.T, n *node, want int64) {
	t.Helper()
	synctest.Wait()
	if got := n.settings.Load().Version; got != want {
		t.Errorf("%s has version %d, want %d", n.bus.Origin(), got, want)
	}
}

func TestMessageOvertakesInvalidation(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f, faults := newFleet(t), nearcachetest.NewFaults(t)
		writer, options := f.open(f.options("writer")), f.options("reader")

		// Only NewClient connects Faults to the in-memory Redis, so this node is assembled here.
		options.redis.DialCtxFn = faults.Dial
		client := f.redis.NewClient(t, nearcache.Options{Redis: options.redis, Prefixes: []string{options.prefix}})
		config := nearcache.Config[Settings]{Name: "settings", Prefix: options.prefix, Load: options.load}
		cache, err := nearcache.New(client, config)
		testutil.Check(t, err)
		reader := &node{bus: openBus(t, options.transport), cache: cache}
		startReloader(t, reader.bus, reader.reload)

		faults.Stall(nearcachetest.Links, nearcachetest.ToClient)
		f.change(writer)
		if old, err := cache.Get(t.Context(), settingsKey); err != nil || old.Version != 0 {
			t.Fatalf("the invalidation was not delayed: L1 has %+v, %v", old, err)
		}
		faults.Heal()
		wantVersion(t, reader, 1)
		wantVersion(t, writer, 1)
	})
}

func TestFailedReloadKeepsTheSettingsAndIsRetried(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFleet(t)
		var down atomic.Bool
		options := f.options("node")
		options.load = func(ctx context.Context, key string) (Settings, error) {
			if down.Load() {
				return Settings{}, errors.New("the database is down")
			}
			return f.db.load(ctx, key)
		}
		n := f.open(options)
		f.change(n)

		down.Store(true)
		f.change(n)
		time.Sleep(3 * reloadPause)
		wantVersion(t, n, 1)

		down.Store(false)
		time.Sleep(reloadPause)
		wantVersion(t, n, 2)
	})
}

func TestThirtyPublishersDuringOneDisconnect(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFleet(t)
		options := f.options("reader")
		link := &cuttable{Transport: options.transport}
		options.transport = link
		reader := f.open(options)
		publishers := make([]*node, 30)
		for i := range publishers {
			publishers[i] = f.open(f.options(fmt.Sprint("publisher-", i)))
		}
		time.Sleep(2 * time.Second) // the nodes get to know each other
		before := reader.reloads.Load()

		link.setCut(true)
		for _, publisher := range publishers {
			f.change(publisher)
			time.Sleep(20 * time.Millisecond) // spreads the heartbeats that will reveal the gaps
		}
		wantVersion(t, reader, 0)
		link.setCut(false)
		wantVersion(t, reader, 30)

		time.Sleep(20 * time.Second)
		gaps, reloads := reader.bus.Stats().Gaps[broadcast.SeqHole], reader.reloads.Load()-before
		if gaps < 30 || reloads > 3 {
			t.Errorf("%d gaps caused %d reloads, want at least 30 gaps and at most 3 reloads", gaps, reloads)
		}
	})
}

// A cuttable transport disconnects one node from reloadTopic, while the other nodes stay connected.
type cuttable struct {
	broadcast.Transport
	broadcast.Receiver
	isCut atomic.Bool
}

func (c *cuttable) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	if topic != reloadTopic {
		return c.Transport.Listen(ctx, topic, receiver)
	}
	c.Receiver = receiver
	return c.Transport.Listen(ctx, topic, c)
}

func (c *cuttable) Frame(data []byte) {
	if !c.isCut.Load() {
		c.Receiver.Frame(data)
	}
}

func (c *cuttable) setCut(cut bool) {
	c.isCut.Store(cut)
	c.Gap(broadcast.Gap{Reason: broadcast.Reconnect, Open: cut})
}
