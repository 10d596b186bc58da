package outage_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestWithoutRedisNodesTellEachOther(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var stored atomic.Value
		stored.Store("old")
		source := func(string) (string, error) { return stored.Load().(string), nil }
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		a, b := NewBusNode(t, network, nearcache.BypassLocal, source), NewBusNode(t, network, nearcache.BypassLocal, source)
		key := "any \x00\xff bytes"
		for _, node := range []*BusNode{a, b} {
			node.Reads(t, key, "old")
			node.Reads(t, key, "old")
			if n := node.Loads.Load(); n != 1 {
				t.Errorf("two reads made %d loads", n)
			}
		}

		stored.Store("new")
		Check(t, a.Cache.Delete(t.Context(), key))
		a.Reads(t, key, "new")
		Eventually(t, "the other node reads what was announced", func() bool {
			value, err := b.Cache.Get(t.Context(), key)
			return err == nil && value == "new"
		})
		if n := b.Loads.Load(); n != 2 {
			t.Errorf("one announcement made %d loads, after the first", n-1)
		}
		if e := b.Cache.Explain(t.Context(), key); e.LastInvalidation == nil || e.LastInvalidation.Cause.String() != "broadcast" {
			t.Errorf("Explain does not name the message: %v", e)
		}

		stored.Store("newest")
		if value, err := b.Cache.Get(t.Context(), key, nearcache.Fresh()); err != nil || value != "newest" {
			t.Errorf("a fresh read, which nothing but the loader can serve: %q, %v", value, err)
		}
		Mentions(t, b.Client.Fence(t.Context()), "without Redis", "no fence")
	})
}

func TestWithoutRedisAGapLoadsAnew(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var stored atomic.Value
		stored.Store("old")
		source := func(string) (string, error) { return stored.Load().(string), nil }
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		node := NewBusNode(t, network, nearcache.BypassLocal, source)
		node.Reads(t, "k", "old")

		network.Disconnect()
		Eventually(t, "the node knows", func() bool { return !node.Client.Health().Ready })
		Mentions(t, errors.New(node.Client.Health().Reason), "the bus is down", "reconnect")
		stored.Store("new") // nobody can tell
		node.Reads(t, "k", "new")

		network.Connect()
		Eventually(t, "the node is back", func() bool { return node.Client.Health().Ready })
		node.Reads(t, "k", "new")
	})
}

func TestWithoutRedisNothingIsRememberedOfWhatIsAbsent(t *testing.T) {
	t.Parallel()
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	node := NewBusNode(t, network, nearcache.BypassLocal, func(string) (string, error) { return "", nearcache.ErrNotFound })
	for range 3 {
		if _, err := node.Cache.Get(t.Context(), "none"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("Get: %v", err)
		}
	}
	if n := node.Loads.Load(); n != 3 {
		t.Errorf("NegativeTTL is off, and three reads made %d loads", n)
	}
}

func TestWithoutRedisOptionsThatAreRefused(t *testing.T) {
	t.Parallel()
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })

	both := OptionsAt(Nowhere(t))
	both.Bus = bus
	_, err = nearcache.Open(t.Context(), both)
	Mentions(t, err, "Options.Bus", "leave one of the two out")

	client, err := nearcache.Open(t.Context(), nearcache.Options{Bus: bus})
	Check(t, err)
	t.Cleanup(func() { Check(t, client.Close(context.Background())) })
	_, err = nearcache.New(client, nearcache.Config[string]{Name: "n", Prefix: "n:"})
	Mentions(t, err, "Config.Load", "required without Redis")
}

// tapped lets a test say of the link what it likes.
type tapped struct {
	broadcast.Transport
	receiver broadcast.Receiver
}

func (t *tapped) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	if topic == nearcache.BusTopic {
		t.receiver = receiver
	}
	return t.Transport.Listen(ctx, topic, receiver)
}

// newBus is a bus for a test to say what no client of this version would.
func newBus(t *testing.T, network *broadcast.Network) *broadcast.Bus {
	t.Helper()
	bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	return bus
}

func announce(t *testing.T, bus *broadcast.Bus, kind string, version uint16) {
	t.Helper()
	Check(t, bus.Publish(t.Context(), broadcast.Message{Topic: nearcache.BusTopic, Type: kind, Version: version}))
}

func TestWithoutRedisWhatIsNotUnderstoodMayBeAnything(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		node := NewBusNode(t, network, nearcache.BypassLocal, func(string) (string, error) { return "value", nil })
		bus := newBus(t, network)
		for _, announcement := range []struct {
			kind    string
			version uint16
		}{{"tags", 1}, {"keys", 2}, {"", 0}} {
			node.Reads(t, "k", "value")
			before := node.Loads.Load()
			epoch := node.Client.Health().Link.Epoch
			announce(t, bus, announcement.kind, announcement.version)
			Eventually(t, "a new epoch", func() bool { return node.Client.Health().Link.Epoch > epoch })
			node.Reads(t, "k", "value")
			if n := node.Loads.Load() - before; n != 1 {
				t.Errorf("after %+v a read made %d loads", announcement, n)
			}
		}
	})
}

// While the link is down nothing may be held beyond MaxStaleness, whatever is announced.
func TestWithoutRedisNoAnnouncementBringsBackALinkThatIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		for _, policy := range []nearcache.DisconnectPolicy{nearcache.BypassLocal, nearcache.ServeStale} {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			transport := &tapped{Transport: network.Transport()}
			node := NewBusNodeOver(t, transport, policy, func(string) (string, error) { return "value", nil })
			bus := newBus(t, network)
			for _, kind := range []string{"tags", "everything"} {
				node.Reads(t, "k", "value")
				transport.receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect, Open: true})
				Eventually(t, "the node knows", func() bool { return !node.Client.Health().Ready })
				announced := func() uint64 { c := node.Client.Stats().Local.Invalidations.Broadcast; return c.Absent + c.Evicted }
				before := announced()
				announce(t, bus, kind, 1)
				Check(t, bus.Publish(t.Context(), broadcast.Message{Topic: nearcache.BusTopic, Type: "keys", Version: 1, Payload: []byte("\x0bthing:after")}))
				Eventually(t, "the announcement after it", func() bool { return announced() > before })
				if health := node.Client.Health(); health.Ready || health.Link.Epoch != 0 {
					t.Errorf("policy %v: %q made a link that is down live: %+v", policy, kind, health)
				}
				loads := node.Loads.Load()
				for range 2 {
					node.Reads(t, "k", "value")
					time.Sleep(nearcache.DefaultMaxStaleness)
				}
				if n := node.Loads.Load() - loads; n != 2 {
					t.Errorf("policy %v: after %q two reads on a link that is down made %d loads", policy, kind, n)
				}
				transport.receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect})
				Eventually(t, "the node is back", func() bool { return node.Client.Health().Ready })
			}
		}
	})
}

func TestFlushMakesAllNodesForget(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var stored atomic.Value
		stored.Store("old")
		source := func(string) (string, error) { return stored.Load().(string), nil }
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		a, b := NewBusNode(t, network, nearcache.BypassLocal, source), NewBusNode(t, network, nearcache.BypassLocal, source)
		for _, node := range []*BusNode{a, b} {
			node.Reads(t, "one", "old")
			node.Reads(t, "two", "old")
		}
		stored.Store("new")
		Check(t, a.Client.Flush(t.Context()))
		a.Reads(t, "one", "new")
		Eventually(t, "the other node forgets", func() bool {
			value, err := b.Cache.Get(t.Context(), "two")
			return err == nil && value == "new"
		})
		if n := b.Loads.Load(); n != 3 {
			t.Errorf("one flush made %d loads of what was read again, want 1", n-2)
		}

		network.Disconnect()
		Eventually(t, "the node knows", func() bool { return !a.Client.Health().Ready })
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		b.Reads(t, "one", "new")
		stored.Store("newest")
		if err := a.Client.Flush(ctx); !errors.Is(err, broadcast.ErrUndelivered) || !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("a flush that nobody could hear of: %v, want ErrUndelivered and ErrPending", err)
		}
		network.Connect()
		Eventually(t, "the other node hears of it later", func() bool {
			value, err := b.Cache.Get(t.Context(), "one")
			return err == nil && value == "newest" && a.Client.Stats().Undelivered.Prefixes == 0
		})
		Check(t, a.Client.Close(context.Background()))
		if err := a.Client.Flush(t.Context()); !errors.Is(err, nearcache.ErrClosed) {
			t.Errorf("Flush after Close: %v, want ErrClosed", err)
		}
	})
}

func TestFlushWithRedisIsOfThisNode(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	a, b := Open(t, OptionsFor(server)), Open(t, OptionsFor(server))
	load := func(context.Context, string) (string, error) { return "v", nil }
	onA, onB := StringCache(t, a, load), StringCache(t, b, load)
	Warm(t, onA, "k", "v")
	Warm(t, onB, "k", "v")
	epochOfB := b.Health().Link.Epoch
	Check(t, a.Flush(t.Context()))
	before := a.Stats().Caches["test"]
	Want(t, onA, "k", "v")
	if after := a.Stats().Caches["test"]; after.RemoteHits != before.RemoteHits+1 || after.Loads != before.Loads {
		t.Errorf("what was flushed is read from Redis: before %+v, after %+v", before, after)
	}
	if epoch := b.Health().Link.Epoch; epoch != epochOfB {
		t.Errorf("the other node was flushed too: its epoch went from %d to %d", epochOfB, epoch)
	}
}

// The source is written, read with lives of its own, and outlived, by caches that have nothing but a bus.
func TestWithoutRedisTheSourceIsWrittenThrough(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		db := NewSource(map[string]string{"a": "1", "unkept": "1"})
		var broken atomic.Bool
		failure := errors.New("the database is on fire")
		node := func() (*nearcache.Client, *nearcache.Cache[string]) {
			bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
			Check(t, err)
			t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
			client, err := nearcache.Open(t.Context(), nearcache.Options{Bus: bus})
			Check(t, err)
			t.Cleanup(func() { Check(t, client.Close(context.Background())) })
			cache := NewCache(t, client, nearcache.Config[string]{
				Name: "test", Prefix: Prefix, Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
				Entry: func(key, _ string) nearcache.EntryOptions { return nearcache.EntryOptions{NoStore: key == "unkept"} },
				Load: func(ctx context.Context, key string) (string, error) {
					if broken.Load() {
						return "", failure
					}
					return db.Load(ctx, key)
				},
				Store: func(_ context.Context, key, value string) error {
					if broken.Load() {
						return failure
					}
					db.Set(key, value)
					return nil
				},
				Remove: func(_ context.Context, key string) error {
					db.Mu.Lock()
					defer db.Mu.Unlock()
					delete(db.Items, key)
					return nil
				},
			})
			return client, cache
		}
		client, one := node()
		_, other := node()
		Acquaint(t)
		ctx := Bounded(t)
		Want(t, one, "a", "1")
		Want(t, other, "a", "1")

		Check(t, one.Set(ctx, "a", "2"))
		Want(t, one, "a", "2")
		Eventually(t, "the other node reads what was written through", func() bool { return Get(t, other, "a") == "2" })
		for range 2 {
			Want(t, one, "unkept", "1")
		}
		if InLocal(one, "unkept") {
			t.Error("Entry's NoStore was kept")
		}

		// The announcement of a write that failed is one all the same: nobody knows what the source holds.
		broken.Store(true)
		if err := other.Set(ctx, "a", "3"); !errors.Is(err, failure) {
			t.Errorf("Set while the source fails: %v", err)
		}
		Eventually(t, "the last good value is served", func() bool {
			item, err := one.GetItem(ctx, "a")
			return err == nil && item.Value == "2" && item.Stale && errors.Is(item.Reason, failure)
		})
		if _, err := one.Get(ctx, "a", nearcache.Fresh()); !errors.Is(err, failure) {
			t.Errorf("a fresh read while the source fails: %v", err)
		}
		broken.Store(false)
		Want(t, one, "a", "2")
		if StatsOf(client).FailSafe == 0 {
			t.Error("the last good value was not counted")
		}

		Check(t, other.Delete(ctx, "a"))
		Eventually(t, "the item is gone on every node", func() bool {
			_, err := one.Get(ctx, "a")
			return errors.Is(err, nearcache.ErrNotFound)
		})
	})
}

// Whoever closes the bus before the client loses what was not announced, and learns that from Close, which does not wait for it.
func TestCloseAfterItsBus(t *testing.T) {
	t.Parallel()
	bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	Check(t, err)
	client, err := nearcache.Open(t.Context(), nearcache.Options{Bus: bus})
	Check(t, err)
	cache := NewCache(t, client, nearcache.Config[string]{Load: func(context.Context, string) (string, error) { return "v", nil }})
	Check(t, bus.Close(t.Context()))
	if err := cache.Delete(t.Context(), "k"); !errors.Is(err, broadcast.ErrClosed) {
		t.Errorf("Delete: %v", err)
	}
	if err := client.Flush(t.Context()); !errors.Is(err, broadcast.ErrClosed) {
		t.Errorf("Flush: %v", err)
	}
	Mentions(t, client.Close(Bounded(t)), "still pending", "closed")
}
