package main

import (
	"context"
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

// A fleet has an in-memory broker, for tests in virtual time.
type fleet struct {
	t       *testing.T
	db      database
	network *broadcast.Network
}

func newFleet(t *testing.T) *fleet {
	return &fleet{t: t, network: broadcast.NewNetwork(broadcast.NetworkOptions{})}
}

func (f *fleet) options(name string) nodeOptions {
	return nodeOptions{name: name, transport: f.network.Transport(), load: f.db.load}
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
	if got := n.settings.Value().Version; got != want {
		t.Errorf("%s has version %d, want %d", n.bus.Origin(), got, want)
	}
}

// A Load that reads a cache sees the write before its message.
func TestMessageOvertakesInvalidation(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f, redis, faults := newFleet(t), nearcachetest.NewRedis(t), nearcachetest.NewFaults(t)
		newCache := func(options nearcache.Options) *nearcache.Cache[Settings] {
			cache, err := nearcache.New(redis.NewClient(t, options), nearcache.Config[Settings]{
				Name: "settings", Prefix: "settings:",
				Load: func(ctx context.Context, _ string) (Settings, error) { return f.db.load(ctx) },
			})
			testutil.Check(t, err)
			return cache
		}
		faulty := redis.Option()
		faulty.DialCtxFn = faults.Dial
		writersCache, readersCache := newCache(nearcache.Options{}), newCache(nearcache.Options{Redis: faulty})
		options := f.options("reader")
		options.load = func(ctx context.Context) (Settings, error) {
			return readersCache.Get(ctx, "current")
		}
		writer, reader := f.open(f.options("writer")), f.open(options)
		time.Sleep(2 * time.Second) // the reloads of the start are over

		faults.Stall(nearcachetest.Links, nearcachetest.ToClient)
		f.db.commit(func(s *Settings) { s.RateLimit++ })
		testutil.Check(t, writersCache.Delete(t.Context(), "current"))
		testutil.Check(t, writer.announce(t.Context()))
		synctest.Wait()
		if old, err := readersCache.Get(t.Context(), "current"); err != nil || old.Version != 0 {
			t.Fatalf("the invalidation was not delayed: L1 has %+v, %v", old, err)
		}
		faults.Heal()
		wantVersion(t, reader, 1)
		wantVersion(t, writer, 1)
	})
}

func TestThirtyPublishersDuringOneDisconnect(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFleet(t)
		options := f.options("reader")
		link := &cuttable{Transport: options.transport}
		options.transport = link
		var loads atomic.Int64
		options.load = func(ctx context.Context) (Settings, error) {
			loads.Add(1)
			return f.db.load(ctx)
		}
		reader := f.open(options)
		publishers := make([]*node, 30)
		for i := range publishers {
			publishers[i] = f.open(f.options(fmt.Sprint("publisher-", i)))
		}
		time.Sleep(2 * time.Second) // the nodes get to know each other
		before := loads.Load()

		link.setCut(true)
		for _, publisher := range publishers {
			f.change(publisher)
			time.Sleep(20 * time.Millisecond) // spreads the heartbeats that will reveal the gaps
		}
		wantVersion(t, reader, 0)
		link.setCut(false)
		wantVersion(t, reader, 30)

		time.Sleep(20 * time.Second)
		gaps, reloads := reader.bus.Stats().Gaps[broadcast.SeqHole], loads.Load()-before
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
