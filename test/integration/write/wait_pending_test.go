package write_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/redis/pending"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func waitPendingFor(t *testing.T, client *nearcache.Client, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	return client.WaitPending(ctx)
}

func wantStillPending(t *testing.T, client *nearcache.Client, timeout time.Duration) {
	t.Helper()
	err := waitPendingFor(t, client, timeout)
	if !errors.Is(err, nearcache.ErrPending) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("WaitPending returned %v, want ErrPending and DeadlineExceeded", err)
	}
}

func TestWaitPendingOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	kinds := maps.Clone(deletionKinds)
	kinds["InvalidatePrefix"] = deletionKind{openPlain, func(ctx context.Context, c *nearcache.Client, _ itemCache) error {
		return c.InvalidatePrefix(ctx, Prefix)
	}}
	kinds["Set"] = deletionKind{openPlain, func(ctx context.Context, _ *nearcache.Client, cache itemCache) error {
		return cache.Set(ctx, lateKey, "new")
	}}
	kinds["SetMany"] = deletionKind{openPlain, func(ctx context.Context, _ *nearcache.Client, cache itemCache) error {
		return cache.SetMany(ctx, map[string]string{lateKey: "new"})
	}}
	for outage, begin := range map[string]func(*Memory){
		"down":   (*Memory).Kill,
		"frozen": func(server *Memory) { server.Freeze(memory.All) },
	} {
		for name, kind := range kinds {
			RunVirtual(t, outage+"/"+name, func(t *testing.T) {
				server, source := StartMemory(t), NewSource(map[string]string{lateKey: "old"})
				config, options := stringConfig{Load: source.Load}, OptionsFor(server)
				client := Open(t, options)
				cache := kind.open(t, client, config)
				options.Redis = server.Server.NewRoute().Option()
				other := kind.open(t, Open(t, options), config)
				wantItem(t, cache, "old")

				begin(server)
				source.Set(lateKey, "new")
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
				defer cancel()
				_ = kind.delete(ctx, client, cache)
				wantStillPending(t, client, 2*time.Second)

				server.Refuse(memory.None)
				server.Freeze(memory.None)
				Check(t, waitPendingFor(t, client, time.Minute))
				wantItem(t, other, "new")
			})
		}
	}
}

// The caller leaves first, and the round trip times out later, when WaitPending has begun already.
func TestWaitPendingCoversALateCopy(t *testing.T) {
	t.Parallel()
	for name, write := range stringWrites {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			client := Open(t, OptionsFor(server))
			cache := StringCache(t, client, FromSource)
			writeLate(t, server, cache, write, nearcache.DefaultRemoteTimeout+time.Second)
			Check(t, waitPendingFor(t, client, time.Minute))

			Check(t, cache.Set(t.Context(), "k", "new"))
			time.Sleep(10 * time.Second)
			if held, _ := Stored(t, server, Prefix+"k"); held != "new" {
				t.Errorf("Redis holds %.20q", held)
			}
		})
	}
}

// The node keeps deleting other items with ended contexts, so something is always pending.
func TestWaitPendingEndsWithTheSecondDeletionOnABusyNode(t *testing.T) {
	t.Parallel()
	for mode, start := range fleets {
		for name, kind := range deletionKinds {
			RunVirtual(t, mode+"/"+name, func(t *testing.T) {
				source, client := NewSource(map[string]string{lateKey: "old"}), start(t)[0]
				cache := kind.open(t, client, stringConfig{Load: source.Load})
				_ = kind.delete(endedContext(t), client, cache)
				var traffic sync.WaitGroup
				defer traffic.Wait()
				traffic.Go(func() {
					for i := range 5 {
						time.Sleep(pending.RepeatDelay / 4)
						_ = cache.Delete(endedContext(t), fmt.Sprint("8/", i%2))
					}
				})
				began := time.Now()
				Check(t, waitPendingFor(t, client, pending.RepeatDelay+50*time.Millisecond))
				if took := time.Since(began); took < pending.RepeatDelay-time.Millisecond {
					t.Errorf("WaitPending returned after %v, before the second deletion", took)
				}
			})
		}
	}
}

func TestWaitPendingCoversTheBus(t *testing.T) {
	t.Parallel()
	const outboxTimeout = 10 * time.Second
	for name, c := range map[string]struct {
		required, lost bool
		outage         time.Duration
	}{
		"RequireBus":             {required: true, outage: 2 * outboxTimeout},
		"Degrade":                {outage: time.Second},
		"Degrade, a long outage": {outage: 2 * outboxTimeout, lost: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			bus, err := broadcast.New(broadcast.Options{Transport: network.Transport(), OutboxTimeout: outboxTimeout})
			Check(t, err)
			t.Cleanup(func() { _ = bus.Close(context.Background()) }) // it reports the dropped message too
			options := OptionsFor(StartMemory(t))
			options.Bus, options.Tracking = bus, nearcache.Degrade
			if c.required {
				options.Tracking = nearcache.RequireBus
			}
			client := Open(t, options)
			network.Disconnect()
			time.Sleep(time.Second)

			_ = client.Invalidate(t.Context(), Prefix+"k")
			wantStillPending(t, client, time.Second)
			time.Sleep(c.outage)
			network.Connect()
			err = waitPendingFor(t, client, time.Minute)
			if (err != nil) != c.lost || errors.Is(err, nearcache.ErrPending) {
				t.Errorf("WaitPending returned %v; the announcement is lost: %v", err, c.lost)
			}
			Check(t, client.WaitPending(endedContext(t)))
		})
	}
}

// One call reports the lost announcement while the other still waits for Redis.
func TestEveryRunningWaitPendingReportsALostAnnouncement(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const outboxTimeout = 10 * time.Second
		server, network := StartMemory(t), broadcast.NewNetwork(broadcast.NetworkOptions{})
		bus, err := broadcast.New(broadcast.Options{Transport: network.Transport(), OutboxTimeout: outboxTimeout})
		Check(t, err)
		t.Cleanup(func() { _ = bus.Close(context.Background()) }) // it reports the dropped message too
		options := OptionsFor(server)
		options.Bus, options.Tracking = bus, nearcache.Degrade
		client := Open(t, options)
		wantLoss := func(call string) {
			if err := waitPendingFor(t, client, time.Minute); !errors.Is(err, pending.ErrLost) {
				t.Errorf("the %s call returned %v, want the loss", call, err)
			}
		}
		network.Disconnect()
		time.Sleep(time.Second)

		var calls sync.WaitGroup
		defer calls.Wait()
		Check(t, client.Invalidate(t.Context(), Prefix+"k"))
		calls.Go(func() { wantLoss("first") })
		time.Sleep(time.Second)

		server.Kill()
		_ = client.InvalidatePrefix(t.Context(), Prefix+"other") // stays pending, and needs no announcement
		calls.Go(func() { wantLoss("second") })
		time.Sleep(2 * outboxTimeout)
		network.Connect()
		server.Refuse(memory.None)
	})
}

func TestWaitPendingEndsWithClose(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		server.Kill()
		_ = client.Invalidate(t.Context(), Prefix+"k")
		time.AfterFunc(time.Second, func() { _ = client.Close(endedContext(t)) })
		for _, when := range []string{"before", "after"} {
			if err := client.WaitPending(t.Context()); !errors.Is(err, nearcache.ErrClosed) {
				t.Errorf("a call %s Close returned %v, want ErrClosed", when, err)
			}
		}
	})
}

func TestWaitPendingIsFreeWithNothingPending(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		client, ctx := Open(t, OptionsFor(StartMemory(t))), t.Context()
		Check(t, client.Invalidate(ctx, Prefix+"k"))
		began := time.Now()
		var err error
		allocations := testing.AllocsPerRun(100, func() { err = client.WaitPending(ctx) })
		if took := time.Since(began); err != nil || allocations > 0 || took > 0 {
			t.Errorf("WaitPending returned %v after %v, with %v allocations", err, took, allocations)
		}
	})
}
