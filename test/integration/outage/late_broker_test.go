package outage_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const notSubscribed = "the node has not subscribed to its bus"

// startsAnyway returns the options of a node that may start during an outage. Its entries outlast a test unless an
// invalidation arrives.
func startsAnyway(server *Memory, bus *broadcast.Bus, logs *Logs) nearcache.Options {
	options := OptionsFor(server)
	Degrading(&options, 10*time.Minute)
	options.StartWithoutRedis, options.Bus, options.Logger = true, bus, logs.Logger()
	return options
}

func TestEveryModeStartsWithRedisOrTheBrokerDown(t *testing.T) {
	type mode struct {
		name                string
		policy              nearcache.TrackingPolicy
		hasBus, cannotTrack bool
	}
	for _, m := range []mode{
		{name: "BCAST", policy: nearcache.RequireTracking},
		{name: "per key", policy: nearcache.RequireKeyTracking},
		{name: "Degrade", policy: nearcache.Degrade},
		{name: "Degrade with a bus", policy: nearcache.Degrade, hasBus: true},
		{name: "degraded to the bus", policy: nearcache.Degrade, hasBus: true, cannotTrack: true},
		{name: "RequireBus", policy: nearcache.RequireBus, hasBus: true},
	} {
		for _, down := range []struct{ redis, broker bool }{{true, false}, {false, true}, {true, true}} {
			if down.broker && !m.hasBus {
				continue
			}
			RunVirtual(t, fmt.Sprintf("%s, down: %+v", m.name, down), func(t *testing.T) {
				server, network := StartMemory(t), broadcast.NewNetwork(broadcast.NetworkOptions{})
				newOptions := func() nearcache.Options {
					options := OptionsFor(server)
					options.Tracking = m.policy
					if m.policy == nearcache.Degrade {
						options.DegradedTTL = 10 * time.Minute
					}
					if m.hasBus {
						options.Bus = newBus(t, network)
					}
					return options
				}
				open := func(options nearcache.Options) (*nearcache.Client, error) {
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					defer cancel()
					return nearcache.Open(ctx, options)
				}
				if m.cannotTrack {
					server.Server.Disable("CLIENT TRACKING")
				}
				if down.redis {
					server.Kill()
				}
				if down.broker {
					network.Disconnect()
				}
				options := newOptions()
				if _, err := open(options); err == nil {
					t.Fatal("Open succeeds without StartWithoutRedis")
				}

				var logs Logs
				options.StartWithoutRedis, options.Logger = true, logs.Logger()
				client, err := open(options)
				if down.broker && m.policy == nearcache.RequireBus {
					Mentions(t, err, "Options.Bus")
					return
				}
				Check(t, err)
				defer CloseNode(t, client)
				reads := StringCache(t, client, loadedLate)
				time.Sleep(time.Minute)
				Want(t, reads, "k", "loaded")
				health := client.Health()
				if health.Ready == down.redis || strings.Contains(health.Reason, notSubscribed) != down.broker {
					t.Errorf("ready: %t, reason: %s", health.Ready, health.Reason)
				}
				blamesRedis := strings.Contains(logs.String(), "Redis is unavailable")
				if blamesRedis != down.redis || strings.Contains(logs.String(), notSubscribed) != down.broker {
					t.Errorf("the log blames the wrong server:\n%s", logs.String())
				}

				server.Refuse(memory.None)
				network.Connect()
				time.Sleep(5 * time.Second)
				if health := client.Health(); !health.Ready || strings.Contains(health.Reason, notSubscribed) {
					t.Errorf("after the outage, ready: %t, reason: %s", health.Ready, health.Reason)
				}
				writes := StringCache(t, Open(t, newOptions()), nil)
				for _, value := range []string{"old", "new"} {
					Check(t, writes.Set(t.Context(), "k", value))
					time.Sleep(time.Second)
					Want(t, reads, "k", value)
					Warm(t, reads, "k", value)
				}
			})
		}
	}
}

// A listenHook calls before ahead of each Listen.
type listenHook struct {
	broadcast.Transport
	before func(context.Context) error
}

func (h listenHook) Listen(ctx context.Context, topic string, r broadcast.Receiver) (broadcast.Listener, error) {
	if err := h.before(ctx); err != nil {
		return nil, err
	}
	return h.Transport.Listen(ctx, topic, r)
}

// A broker may also be slow but healthy, or refuse the subscription at first. Open has no deadline here.
func TestLateSubscriberDropsWhatItHasMissed(t *testing.T) {
	const delay = 30 * time.Second
	for name, obstacle := range map[string]func(ctx context.Context, began time.Time) error{
		"slow": func(ctx context.Context, _ time.Time) error {
			select {
			case <-time.After(delay):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		},
		"refused": func(_ context.Context, began time.Time) error {
			if time.Since(began) < delay {
				return broadcast.ErrRejected
			}
			return nil
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, network, began := StartMemory(t), broadcast.NewNetwork(broadcast.NetworkOptions{}), time.Now()
			server.Server.Disable("CLIENT TRACKING")
			before := func(ctx context.Context) error { return obstacle(ctx, began) }
			bus, err := broadcast.New(broadcast.Options{Transport: listenHook{network.Transport(), before}})
			Check(t, err)
			defer func() { Check(t, bus.Close(t.Context())) }()
			var logs Logs
			late, err := nearcache.Open(t.Context(), startsAnyway(server, bus, &logs))
			Check(t, err)
			defer CloseNode(t, late)
			if mode := late.Health().Mode; mode != nearcache.ModeTTL {
				t.Errorf("the mode is %v before the subscription", mode)
			}

			other := Open(t, startsAnyway(server, newBus(t, network), new(Logs)))
			reads, writes := StringCache(t, late, nil), StringCache(t, other, nil)
			Check(t, writes.Set(t.Context(), "k", "old"))
			Warm(t, reads, "k", "old")
			Check(t, writes.Set(t.Context(), "k", "new"))
			Check(t, other.SetBypass(t.Context(), "bypassed", nearcache.BypassL1))

			AwaitMode(t, late, nearcache.ModeBroadcast)
			Want(t, reads, "k", "new")
			bypassed := NewCache(t, late, nearcache.Config[string]{Name: "bypassed", Prefix: Prefix + "b:"})
			Eventually(t, "the bypass arrives", func() bool { return bypassed.Bypass() == nearcache.BypassL1 })
			if n := extension.NodeOf(late).Peers.Snapshot().Reconnects; n != 0 {
				t.Errorf("the first subscription counts as %d reconnects", n)
			}
			if n := strings.Count(logs.String(), notSubscribed); n != 1 {
				t.Errorf("%d warnings:\n%s", n, logs.String())
			}
		})
	}
}

func TestNodeWithoutItsBrokerWritesAndClosesAtOnce(t *testing.T) {
	for _, busClosesFirst := range []bool{false, true} {
		RunVirtual(t, fmt.Sprint("the bus closes first: ", busClosesFirst), func(t *testing.T) {
			server, network := StartMemory(t), broadcast.NewNetwork(broadcast.NetworkOptions{})
			server.Server.Disable("CLIENT TRACKING")
			network.Disconnect()
			defer network.Connect()
			bus := newBus(t, network)
			options := startsAnyway(server, bus, new(Logs))
			client, sibling := Open(t, options), Open(t, options)
			writes, reads := StringCache(t, client, nil), StringCache(t, sibling, nil)
			if busClosesFirst {
				Check(t, bus.Close(t.Context()))
				time.Sleep(time.Minute)
			}

			began := time.Now()
			for _, value := range []string{"old", "new"} {
				Check(t, writes.Set(t.Context(), "k", value))
				synctest.Wait()
				Want(t, reads, "k", value) // clients that share a Bus need no broker
			}
			Check(t, client.Close(t.Context()))
			if took := time.Since(began); took >= options.RemoteTimeout/2 {
				t.Errorf("two writes and Close took %v", took)
			}
		})
	}
}

// A stalledSender subscribes, but never gets a message to the broker.
type stalledSender struct{ broadcast.Transport }

func (stalledSender) Send(ctx context.Context, _ broadcast.Frame) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestFailedOpenDoesNotWaitForTheBroker(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, network := StartMemory(t), broadcast.NewNetwork(broadcast.NetworkOptions{})
		server.Kill()
		bus, err := broadcast.New(broadcast.Options{Transport: stalledSender{network.Transport()}})
		Check(t, err)
		defer func() { _ = bus.Close(Bounded(t)) }() // the broker accepts no farewell either
		var logs Logs
		options := startsAnyway(server, bus, &logs)
		options.StartWithoutRedis = false
		began := time.Now()
		_, err = nearcache.Open(Bounded(t), options)
		if took := time.Since(began); err == nil || took >= options.RemoteTimeout || logs.String() != "" {
			t.Errorf("got %v after %v, and the log %q", err, took, logs.String())
		}
	})
}

func TestOpenRefusesAClosedBus(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		bus := newBus(t, broadcast.NewNetwork(broadcast.NetworkOptions{}))
		Check(t, bus.Close(t.Context()))
		_, err := nearcache.Open(t.Context(), startsAnyway(StartMemory(t), bus, new(Logs)))
		if !errors.Is(err, broadcast.ErrClosed) {
			t.Errorf("got %v, want ErrClosed of the bus", err)
		}
	})
}
