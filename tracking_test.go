package nearcache_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/telemetry"
)

// This file is a tour of the design, from end to end.
//
// A node keeps values in L1, an in-process cache in front of Redis. It also holds one RESP3 connection, the link, on which it has sent
// CLIENT TRACKING ON BCAST. Redis pushes the name of every key that changes under the node's prefixes, and the node evicts that key from L1.
// TestTour shows this path, and a custom message with its trace context. The tests after it break the path, and check guarantees 1 to 5
// of docs/guarantees.md. test/integration/guarantees/README.md lists the tests of the other guarantees.
//
// Most tests begin with StartNetwork: a server, and a node behind a proxy, whose L1 holds "old" under the key "k". Network.Write changes that
// key behind the node's back. The server is a real one, except in RunVirtual and Virtual, which run in virtual time on an in-memory Redis.
// The facts about Redis that the design relies on are tested in test/integration/client/tracking_facts_test.go.

func TestTour(t *testing.T) {
	t.Parallel()
	server := StartRedis(t)
	database := NewSource(map[string]string{"k": "old"})
	nodeA, nodeB := Open(t, OptionsFor(server)), Open(t, OptionsFor(server))
	a, b := StringCache(t, nodeA, database.Load), StringCache(t, nodeB, database.Load)

	// The first read misses L1 and Redis, so it calls the loader. The other node finds the result in Redis.
	Want(t, a, "k", "old")
	Want(t, b, "k", "old")
	if loads := database.Loads.Load(); loads != 1 {
		t.Errorf("two nodes made %d loads", loads)
	}

	// From now on L1 answers, and Redis sees no read.
	Fence(t, nodeB)
	Warm(t, b, "k", "old")
	gets := Calls(t, server, "get")
	Want(t, b, "k", "old")
	if n := Calls(t, server, "get") - gets; n != 0 {
		t.Errorf("a hit sent %d commands", n)
	}

	// Any program may write the key. Redis pushes the invalidation, and the node evicts its copy.
	server.Do(t, "SET", Prefix+"k", "new")
	Eventually(t, "the push evicts the key", func() bool { return !InLocal(b, "k") })
	Want(t, b, "k", "new")

	// A node reads its own write at once. Another node sees it within MaxStaleness, or at once with Fresh.
	Check(t, a.Set(t.Context(), "k", "newer"))
	Want(t, a, "k", "newer")
	Want(t, b, "k", "newer", nearcache.Fresh())

	// Nodes also send each other custom messages, here over Redis Pub/Sub. The handler continues the sender's trace.
	type delivery struct {
		payload string
		trace   trace.TraceID
	}
	busA, busB := openTracedBus(t, server), openTracedBus(t, server)
	delivered := make(chan delivery, 1)
	_, err := busB.Subscribe(t.Context(), "config", broadcast.Handler{
		Message: func(ctx context.Context, message broadcast.Message) error {
			delivered <- delivery{string(message.Payload), trace.SpanContextFromContext(ctx).TraceID()}
			return nil
		},
	})
	Check(t, err)
	request := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}})
	ctx := trace.ContextWithSpanContext(t.Context(), request) // in a service, OpenTelemetry's SDK starts this span
	Check(t, busA.Publish(ctx, broadcast.Message{Topic: "config", Payload: []byte("reload")}))
	want := delivery{"reload", request.TraceID()}
	if got := Receive(t, "the message arrives", delivered); got != want {
		t.Errorf("the handler got %v, want %v", got, want)
	}
}

// openTracedBus returns a node's bus on Redis Pub/Sub, whose messages carry trace context.
func openTracedBus(t *testing.T, server Redis) *broadcast.Bus {
	t.Helper()
	tracing, err := telemetry.New(telemetry.Options{Propagator: propagation.TraceContext{}, ProcessAsChild: true})
	Check(t, err)
	t.Cleanup(func() { Check(t, tracing.Close()) })
	transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: OptionsFor(server).Redis})
	Check(t, err)
	bus, err := broadcast.New(broadcast.Options{Transport: transport, Telemetry: tracing})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	return bus
}

// Guarantee 1: a read that begins more than MaxStaleness after a write never returns the old value, whatever happens to the link.
// L1 answers only while a recent heartbeat shows that no older push is missing.
func TestGuarantee1BoundedStaleness(t *testing.T) {
	t.Parallel()
	for _, fault := range []struct {
		name       string
		begin, end func(*testing.T, *Network)
	}{
		{
			name:  "half-open link",
			begin: func(_ *testing.T, n *Network) { n.Proxy.Hold(WholeLink...) },
			end:   func(_ *testing.T, n *Network) { n.Proxy.Release(WholeLink...) },
		},
		{
			name:  "link that loses what the server says",
			begin: func(_ *testing.T, n *Network) { n.Proxy.Hold(LinkReplies) },
			end:   func(_ *testing.T, n *Network) { n.Proxy.Release(LinkReplies) },
		},
		{
			name:  "link that loses what the node says",
			begin: func(_ *testing.T, n *Network) { n.Proxy.Hold(LinkRequests) },
			end:   func(_ *testing.T, n *Network) { n.Proxy.Release(LinkRequests) },
		},
		{
			name:  "half-open network",
			begin: func(_ *testing.T, n *Network) { n.Proxy.Hold(WholeNetwork...) },
			end:   func(_ *testing.T, n *Network) { n.Proxy.Release(WholeNetwork...) },
		},
		{
			name:  "closed link",
			begin: func(_ *testing.T, n *Network) { n.Proxy.RefuseLinks(true) },
			end:   func(_ *testing.T, n *Network) { n.Proxy.RefuseLinks(false) },
		},
		{
			name:  "closed network",
			begin: func(_ *testing.T, n *Network) { n.Proxy.Refuse(true) },
			end:   func(_ *testing.T, n *Network) { n.Proxy.Refuse(false) },
		},
	} {
		RunVirtual(t, fault.name, func(t *testing.T) {
			n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Bound })
			fault.begin(t, n)
			n.HoldsBound(t, n.Write(t, "new"))
			fault.end(t, n)
			n.Recover(t, "new")
		})
	}

	t.Run("demoted server", func(t *testing.T) {
		t.Parallel()
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Bound })
		n.Server.Do(t, "CONFIG", "SET", "replica-read-only", "no") // so that the replica accepts the write below
		Demote(t, n.Server)
		n.HoldsBound(t, n.Write(t, "new"))
		n.Server.Do(t, "REPLICAOF", "NO", "ONE")
		n.Recover(t, "new")
	})

	t.Run("half-open link to a real server", func(t *testing.T) {
		t.Parallel()
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Bound })
		n.Proxy.Hold(WholeLink...)
		AwaitPast(n.Write(t, "new").Add(Bound))
		if InLocal(n.Cache, "k") {
			t.Error("L1 still serves the old value")
		}
		n.Proxy.Release(WholeLink...)
		n.Recover(t, "new")
	})

	RunVirtual(t, "frozen server", func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Bound })
		n.Proxy.Hold(LinkReplies) // so that the push does not leave before the pause
		overwritten := n.Write(t, "new")
		Check(t, n.Server.Pause())
		n.Proxy.Release(LinkReplies)
		n.HoldsBound(t, overwritten)
		Check(t, n.Server.Resume())
		n.Recover(t, "new")
	})

	RunVirtual(t, "answer that comes late", func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Bound })
		onLink := func() int { return len(n.Proxy.Requests(func(r Request) bool { return r.Link })) }
		n.Proxy.Hold(LinkReplies)
		asked := onLink()
		Eventually(t, "the link sends a heartbeat", func() bool { return onLink() > asked })
		time.Sleep(Bound / 10) // the proxy holds the reply to the heartbeat before the write happens
		overwritten := n.Write(t, "new")
		AwaitPast(overwritten.Add(Bound))
		n.Proxy.Step(t, LinkReplies)
		Eventually(t, "the link gets the reply, but not the push, and sends the next heartbeat", func() bool { return onLink() > asked+1 })
		n.HoldsBound(t, overwritten)
	})

	RunVirtual(t, "bound of one read", func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
		n.Proxy.Hold(WholeLink...)
		overwritten := n.Write(t, "new")
		AwaitPast(overwritten.Add(Bound))
		Want(t, n.Cache, "k", "new", nearcache.MaxStaleness(Bound))
	})

	RunVirtual(t, "bound of GetMany", func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Bound })
		n.Proxy.Hold(WholeLink...)
		overwritten := n.Write(t, "new")
		AwaitPast(overwritten.Add(Bound + time.Millisecond))
		items, err := n.Cache.GetMany(t.Context(), []string{"k"})
		Check(t, err)
		if items["k"] != "new" {
			t.Fatalf("GetMany: %q", items)
		}
	})
}

// Guarantee 2: a read with Fresh sees every write that was acknowledged before the read began.
// It first makes a fence, a round trip on the link that all earlier pushes precede. Then L1 may answer.
func TestGuarantee2FreshReads(t *testing.T) {
	t.Parallel()

	RunVirtual(t, "wait for a push that is late", func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
		n.Proxy.Hold(LinkReplies)
		n.Write(t, "new")
		Want(t, n.Cache, "k", "old") // the push has not arrived, and the bound allows the old value
		fresh := Reading(t.Context(), n.Cache, "k", nearcache.Fresh())
		synctest.Wait() // the read waits for its fence
		n.Proxy.Release(LinkReplies)
		if a := Receive(t, "the read ends", fresh); a.Value != "new" || a.Err != nil {
			t.Fatalf("a fresh read was given %+v", a)
		}
	})

	RunVirtual(t, "go to Redis when the fence fails", func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
		n.Proxy.Hold(WholeLink...)
		n.Write(t, "new")
		Want(t, n.Cache, "k", "new", nearcache.Fresh())
	})

	RunVirtual(t, "move no value that has not changed", func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
		before, hits := n.Proxy.Count("GET"), StatsOf(n.Client).LocalHits
		for range 20 {
			Want(t, n.Cache, "k", "old", nearcache.Fresh())
		}
		if gets := n.Proxy.Count("GET") - before; gets != 0 {
			t.Errorf("%d values were moved", gets)
		}
		if got := StatsOf(n.Client).LocalHits - hits; got != 20 {
			t.Errorf("%d of 20 reads were hits of L1", got)
		}
	})

	t.Run("join no fetch that is older", func(t *testing.T) {
		t.Parallel()
		n := StartNetwork(t, func(o *nearcache.Options) {
			o.MaxStaleness = Endless
			OneConnection(o)
		})
		Check(t, n.Cache.Delete(t.Context(), "k"))
		n.Write(t, "old")
		Fence(t, n.Client)
		executed := Calls(t, n.Server, "get")
		n.Proxy.Hold(DataReplies)
		first := Reading(t.Context(), n.Cache, "k")
		Eventually(t, "the first fetch was carried out", func() bool {
			select {
			case a := <-first:
				t.Fatalf("the first read ended without the server: %+v", a)
			default:
			}
			return Calls(t, n.Server, "get") > executed
		})
		n.Write(t, "new")
		joined := StatsOf(n.Client).LocalMisses
		second := Reading(t.Context(), n.Cache, "k", nearcache.Fresh())
		Eventually(t, "the second read is past L1", func() bool { return StatsOf(n.Client).LocalMisses > joined })
		n.Proxy.Release(DataReplies)
		if a := Receive(t, "the second read ends", second); a.Value != "new" || a.Err != nil {
			t.Errorf("a fresh read was given %+v", a)
		}
		if a := Receive(t, "the first read ends", first); a.Value != "old" || a.Err != nil {
			t.Errorf("the first read was given %+v", a)
		}
		Want(t, n.Cache, "k", "new")
	})

	for name, option := range map[string]nearcache.ReadOption{"Fresh": nearcache.Fresh(), "MaxStaleness": nearcache.MaxStaleness(Bound)} {
		RunVirtual(t, "are never served stale by policy: "+name, func(t *testing.T) {
			n := StartNetwork(t, func(o *nearcache.Options) {
				o.MaxStaleness = Bound
				o.OnDisconnect = nearcache.ServeStale
				o.StaleLimit = Endless
			})
			n.Proxy.RefuseLinks(true)
			AwaitDown(t, n.Client)
			overwritten := n.Write(t, "new")
			AwaitPast(overwritten.Add(Bound + time.Millisecond))
			Want(t, n.Cache, "k", "old") // ServeStale applies only to a read without a bound of its own
			Want(t, n.Cache, "k", "new", option)
			Want(t, n.Cache, "k", "new") // that read has evicted the old value
		})
	}
}

// Guarantee 3: a node reads its own writes, without waiting for their pushes.
// A write evicts the key from L1 before it is sent, and again when it ends.
func TestGuarantee3ReadYourWrites(t *testing.T) {
	t.Parallel()

	t.Run("before the push", func(t *testing.T) {
		t.Parallel()
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
		n.Proxy.Hold(WholeLink...)
		Check(t, n.Cache.Set(t.Context(), "k", "mine"))
		Want(t, n.Cache, "k", "mine")
		items, err := n.Cache.GetMany(t.Context(), []string{"k"})
		if err != nil || items["k"] != "mine" {
			t.Errorf("GetMany: %q, %v", items, err)
		}
		Check(t, n.Cache.Delete(t.Context(), "k"))
		if value, err := n.Cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("after Delete: %q, %v", value, err)
		}
	})

	RunVirtual(t, "of a write whose answer is lost", func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) {
			o.MaxStaleness = Endless
			OneConnection(o)
		})
		n.Proxy.Hold(LinkReplies, DataReplies)
		if err := n.Cache.Set(t.Context(), "k", "mine"); err == nil {
			t.Fatal("Set reports success without an answer")
		}
		if value, ok := Stored(t, n.Server, Prefix+"k"); !ok || value != "mine" {
			t.Fatalf("the server holds %q", value)
		}
		n.Proxy.Release(DataReplies)
		Eventually(t, "Redis can be reached", func() bool {
			value, err := n.Cache.Get(t.Context(), "k")
			if err == nil && value != "mine" {
				t.Fatalf("after a Set that may have been carried out, and was: %q", value)
			}
			return err == nil
		})
	})

	RunVirtual(t, "after a fill while the write was on its way", func(t *testing.T) {
		n := StartNetwork(t, func(o *nearcache.Options) {
			o.MaxStaleness = Endless
			o.RemoteTimeout = time.Minute // the write waits that long
		})
		stop := NewCheckpoint(t)
		stop.Arm()
		n.Proxy.SetIntercept(func(args []string) ([]string, bool) {
			if (Request{Args: args}).Is("SET", Prefix+"k") {
				stop.Pass()
			}
			return args, true
		})
		ended := make(chan error, 1)
		go func() { ended <- n.Cache.Set(t.Context(), "k", "mine") }()
		Receive(t, "the write is on its way", stop.Reached)
		Eventually(t, "a read overtakes the write and fills L1", func() bool {
			// An earlier read may be stuck on the connection of the write. After this push, the next read does not join it.
			n.Write(t, "old")
			Fence(t, n.Client)
			ctx, cancel := context.WithTimeout(t.Context(), Bound)
			defer cancel()
			_, _ = n.Cache.Get(ctx, "k")
			return n.Cache.Explain(ctx, "k").Local.Servable
		})
		n.Proxy.Hold(WholeLink...)
		stop.Release()
		Check(t, Receive(t, "the write ends", ended))
		Want(t, n.Cache, "k", "mine")
	})

	t.Run("of another cache of the node", func(t *testing.T) {
		t.Parallel()
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
		narrow := NewCache(t, n.Client, nearcache.Config[string]{Name: "narrow", Prefix: Prefix + "n-", Codec: nearcache.String()})
		Check(t, narrow.Set(t.Context(), "x", "old"))
		Warm(t, n.Cache, "n-x", "old") // both caches have the same Redis key
		n.Proxy.Hold(WholeLink...)
		Check(t, narrow.Set(t.Context(), "x", "new"))
		Want(t, n.Cache, "n-x", "new")
	})

	for _, write := range []struct {
		name  string
		write func(*testing.T, *nearcache.Cache[string])
		value string
	}{
		{"during a fetch", func(t *testing.T, c *nearcache.Cache[string]) { Check(t, c.Set(t.Context(), "k", "mine")) }, "mine"},
		{"Delete during a fetch", func(t *testing.T, c *nearcache.Cache[string]) { Check(t, c.Delete(t.Context(), "k")) }, ""},
		{"DeleteMany during a fetch", func(t *testing.T, c *nearcache.Cache[string]) {
			Check(t, c.DeleteMany(t.Context(), []string{"other", "k"}))
		}, ""},
	} {
		t.Run(write.name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			proxy := StartProxy(t, server)
			fetched := NewCheckpoint(t)
			client := Open(t, OptionsFor(proxy))
			cache := NewCache(t, client, nearcache.Config[string]{Codec: HookedCodec(fetched, nil)})
			server.Do(t, "SET", Prefix+"k", "old")
			Fence(t, client)
			fetched.Arm()
			first := make(chan string, 1)
			go func() {
				value, _ := cache.Get(t.Context(), "k")
				first <- value
			}()
			Receive(t, "the value is fetched", fetched.Reached)
			proxy.Hold(WholeLink...) // no push may help the node
			write.write(t, cache)
			read := func() {
				t.Helper()
				value, err := cache.Get(Bounded(t), "k")
				if value != write.value || (write.value == "") != errors.Is(err, nearcache.ErrNotFound) {
					t.Fatalf("after the write: %q, %v; want %q", value, err, write.value)
				}
			}
			read() // the older fetch is still in progress
			fetched.Release()
			if value := Receive(t, "the older read ends", first); value != "old" {
				t.Errorf("the older read was given %q", value)
			}
			for range 10 {
				read()
			}
		})
	}

	t.Run("during a load", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		loading := NewCheckpoint(t)
		loading.Arm()
		client := Open(t, OptionsFor(server))
		cache := StringCache(t, client, func(context.Context, string) (string, error) {
			loading.Pass()
			return "loaded", nil
		})
		first := make(chan string, 1)
		go func() {
			value, _ := cache.Get(t.Context(), "k")
			first <- value
		}()
		Receive(t, "the loader runs", loading.Reached)
		Check(t, cache.Set(t.Context(), "k", "mine"))
		Want(t, cache, "k", "mine")
		loading.Release()
		Receive(t, "the load ends", first)
		for range 10 {
			Want(t, cache, "k", "mine")
		}
		if value, _ := Stored(t, server, Prefix+"k"); value != "mine" {
			t.Errorf("Redis holds %q", value)
		}
	})
}

// Guarantee 4: pushes that are lost with a link do no harm. L1 stops answering when the link is lost, and the next link begins a new epoch.
func TestGuarantee4NoLostInvalidationOutlivesALink(t *testing.T) {
	t.Parallel()
	for _, fault := range []struct {
		name    string
		virtual bool // the node notices the fault by a timeout
		// lose breaks the link and writes "new", so that the push is lost.
		lose func(*testing.T, *Network)
		heal func(*testing.T, *Network)
	}{
		{
			name: "closed",
			lose: func(t *testing.T, n *Network) {
				n.Proxy.RefuseLinks(true)
				n.Write(t, "new")
			},
			heal: func(_ *testing.T, n *Network) { n.Proxy.RefuseLinks(false) },
		},
		{
			name:    "half-open",
			virtual: true,
			lose: func(t *testing.T, n *Network) {
				n.Proxy.Hold(WholeLink...)
				n.Write(t, "new")
			},
			heal: func(_ *testing.T, n *Network) {
				n.Proxy.Cut(IsLink)
				n.Proxy.Release(WholeLink...)
			},
		},
		{
			name: "CLIENT KILL",
			lose: func(t *testing.T, n *Network) {
				n.Proxy.SetIntercept(NoTracking)
				KillLinkAndWrite(t, n.Server, Prefix+"k", "new")
			},
			heal: func(_ *testing.T, n *Network) { n.Proxy.RefuseLinks(false) },
		},
		{
			name: "restart",
			lose: func(t *testing.T, n *Network) {
				n.Server.Kill()
				n.Proxy.Refuse(true)
				Check(t, n.Server.Restart(t.Context()))
				n.Write(t, "new")
			},
			heal: func(_ *testing.T, n *Network) { n.Proxy.Refuse(false) },
		},
		{
			name:    "frozen server",
			virtual: true,
			lose: func(t *testing.T, n *Network) {
				Check(t, n.Server.Pause())
				AwaitDown(t, n.Client)
				n.Proxy.Refuse(true)
				Check(t, n.Server.Resume())
				n.Write(t, "new")
			},
			heal: func(_ *testing.T, n *Network) { n.Proxy.Refuse(false) },
		},
	} {
		test := func(t *testing.T) {
			// No read comes near the bound, so only the end of the epoch protects it.
			n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
			epoch := n.Client.Stats().Link.Epoch
			fault.lose(t, n)
			AwaitDown(t, n.Client)
			hits := StatsOf(n.Client).LocalHits
			for range 20 {
				if value, err := n.Cache.Get(t.Context(), "k"); err == nil && value == "old" {
					t.Fatal("L1 serves what it held before the link was lost")
				}
			}
			if got := StatsOf(n.Client).LocalHits; got != hits {
				t.Errorf("%d hits of L1 without a link", got-hits)
			}
			fault.heal(t, n)
			AwaitReady(t, n.Client)
			if got := n.Client.Stats().Link.Epoch; got <= epoch {
				t.Errorf("the epoch is %d after %d", got, epoch)
			}
			n.Recover(t, "new")
			if got := n.Client.Stats().Link.Reconnects; got == 0 {
				t.Error("no reconnect is counted")
			}
		}
		t.Run(fault.name, func(t *testing.T) {
			if fault.virtual {
				Virtual(t, test)
				return
			}
			t.Parallel()
			test(t)
		})
	}
}

// A push without keys means that everything may have changed. The node empties L1 and keeps the link.
func TestGuarantee4NoLostInvalidationInAFlush(t *testing.T) {
	t.Parallel()
	for _, command := range [][]string{
		{"FLUSHALL"}, {"FLUSHALL", "ASYNC"}, {"FLUSHDB"}, {"DEBUG", "RELOAD"},
	} {
		t.Run(fmt.Sprint(command), func(t *testing.T) {
			t.Parallel()
			n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
			epoch := n.Client.Stats().Link.Epoch
			n.Server.Do(t, command...)
			Fence(t, n.Client)
			if InLocal(n.Cache, "k") {
				t.Error("L1 still serves")
			}
			value, err := n.Cache.Get(t.Context(), "k")
			if command[0] == "DEBUG" {
				Check(t, err)
			} else if !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("after %s: %q, %v", command, value, err)
			}
			link := n.Client.Stats().Link
			if link.Epoch <= epoch || !link.Live || link.Reconnects != 0 {
				t.Errorf("the link after a null push: %+v, before it the epoch was %d", link, epoch)
			}
			n.Write(t, "new")
			Fence(t, n.Client)
			Warm(t, n.Cache, "k", "new")
		})
	}
}

// Guarantee 5: a value that is invalidated while it is fetched or loaded is stored neither in L1 nor in Redis.
// A read takes a token before it asks Redis, and a load takes a lease in Redis. An invalidation ends both.
func TestGuarantee5NoStaleFill(t *testing.T) {
	t.Parallel()
	type node struct {
		server *redistest.Server
		client *nearcache.Client
		cache  *nearcache.Cache[string]
	}
	relinked := func(t *testing.T, n *node) {
		before := n.client.Stats().Link.Epoch
		KillLinkAndWrite(t, n.server, Prefix+"other", "v")
		Eventually(t, "a new epoch", func() bool { return n.client.Health().Ready && n.client.Stats().Link.Epoch > before })
	}
	events := []struct {
		name string
		// happen returns when the node has applied the event.
		happen func(*testing.T, *node)
		// after is what Redis holds afterwards: "" for nothing, "*" for anything.
		after string
	}{
		{"outside SET", func(t *testing.T, n *node) { n.server.Do(t, "SET", Prefix+"k", "new"); Fence(t, n.client) }, "new"},
		{"outside DEL", func(t *testing.T, n *node) { n.server.Do(t, "DEL", Prefix+"k"); Fence(t, n.client) }, ""},
		{"FLUSHALL", func(t *testing.T, n *node) { n.server.Do(t, "FLUSHALL"); Fence(t, n.client) }, ""},
		{"null push", func(t *testing.T, n *node) {
			// Flushing another database causes the push and keeps the key.
			n.server.Do(t, "EVAL", "redis.call('SELECT', 5) return redis.call('FLUSHDB')", "0")
			Fence(t, n.client)
		}, "*"},
		{"new link", relinked, "*"},
		{"Set", func(t *testing.T, n *node) { Check(t, n.cache.Set(t.Context(), "k", "new")) }, "new"},
		{"Delete", func(t *testing.T, n *node) { Check(t, n.cache.Delete(t.Context(), "k")) }, ""},
	}
	steps := []struct {
		name   string
		stored bool // Redis has the value at the start
		fetched,
		loading,
		loaded bool // which checkpoint stops the read
	}{
		{name: "between fetch and fill", stored: true, fetched: true},
		{name: "during the load", loading: true},
		{name: "between load and store", loaded: true},
	}
	for _, step := range steps {
		for _, event := range events {
			t.Run(step.name+"/"+event.name, func(t *testing.T) {
				t.Parallel()
				n := &node{server: redistest.Start(t, redistest.Config{})}
				stop := NewCheckpoint(t)
				stop.Arm()
				at := func(here bool) *Checkpoint {
					if here {
						return stop
					}
					return nil
				}
				n.client = Open(t, OptionsFor(n.server))
				var loads atomic.Int64
				n.cache = NewCache(t, n.client, nearcache.Config[string]{
					Codec: HookedCodec(at(step.fetched), at(step.loaded)),
					Load: func(context.Context, string) (string, error) {
						if loads.Add(1) > 1 {
							return "", nearcache.ErrNotFound
						}
						if step.loading {
							stop.Pass()
						}
						return "old", nil
					},
				})
				if step.stored {
					loads.Store(1)
					n.server.Do(t, "SET", Prefix+"k", "old")
					Fence(t, n.client)
				}
				first := make(chan string, 1)
				go func() {
					value, _ := n.cache.Get(t.Context(), "k")
					first <- value
				}()
				Receive(t, "the read is stopped", stop.Reached)
				event.happen(t, n)
				stop.Release()
				if value := Receive(t, "the read ends", first); value != "old" {
					t.Errorf("the read was given %q", value)
				}
				if InLocal(n.cache, "k") {
					t.Error("L1 holds what was fetched before")
				}
				if event.after == "*" {
					return
				}
				if value, _ := Stored(t, n.server, Prefix+"k"); value != event.after {
					t.Errorf("Redis holds %q, want %q", value, event.after)
				}
				value, err := n.cache.Get(Bounded(t), "k")
				if value != event.after || (event.after == "") != errors.Is(err, nearcache.ErrNotFound) {
					t.Errorf("the next read: %q, %v; want %q", value, err, event.after)
				}
			})
		}
	}
}

// The limit of the guarantees: Redis pushes nothing for SWAPDB. LocalTTL bounds how long L1 serves the old value.
func TestLocalTTLBoundsStalenessAfterSwapDB(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	const life = 200 * time.Millisecond
	cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), LocalTTL: life})
	server.Do(t, "EVAL", "redis.call('SELECT', 1) redis.call('SET', KEYS[1], 'new')", "1", Prefix+"k")
	server.Do(t, "SET", Prefix+"k", "old")
	Fence(t, client)
	Warm(t, cache, "k", "old")
	server.Do(t, "SWAPDB", "0", "1")
	AwaitPast(time.Now().Add(life))
	Want(t, cache, "k", "new")
}
