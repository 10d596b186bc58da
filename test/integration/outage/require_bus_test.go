package outage_test

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/session"
)

func TestRequireBusKeepsTheBoundWhileTheBrokerLags(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		_, reader, writes, reads := f.pair(t)
		reader.link.lag()
		f.source.Set("k", "new")
		Check(t, writes.Delete(t.Context(), "k"))
		AwaitPast(time.Now().Add(2 * Bound))
		if InLocal(reads, "k") {
			t.Error("Explain calls an entry servable beyond the bound")
		}
		began := time.Now()
		Want(t, reads, "k", "new")
		if waited := time.Since(began); waited > Bound {
			t.Errorf("the read waited %v for a broker that was known to lag", waited)
		}
		AwaitDown(t, reader.Client)
		Mentions(t, errors.New(reader.Health().Reason), "the bus is down")

		reader.link.catchUp()
		AwaitReady(t, reader.Client)
		Fence(t, reader.Client)
		if !InLocal(reads, "other") {
			t.Error("L1 has lost an unchanged entry, although no message was lost")
		}
		Want(t, reads, "k", "new")
	})
}

func TestRequireBusFreshAndFence(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		_, reader, writes, reads := f.pair(t)
		time.Sleep(10 * Bound)
		before := StatsOf(reader.Client)
		Want(t, reads, "other", "same")
		Want(t, reads, "other", "same", nearcache.Fresh())
		if after := StatsOf(reader.Client); after.Loads != before.Loads || after.RemoteHits != before.RemoteHits {
			t.Errorf("L1 did not serve an unchanged entry: %+v", after)
		}
		for value, read := range map[string]func(value string){
			"fresh":  func(value string) { Want(t, reads, "k", value, nearcache.Fresh()) },
			"fenced": func(value string) { Fence(t, reader.Client); Want(t, reads, "k", value) },
		} {
			reader.link.lag()
			f.source.Set("k", value)
			Check(t, writes.Delete(t.Context(), "k"))
			time.AfterFunc(Bound/10, reader.link.catchUp)
			read(value)
			Warm(t, reads, "k", value)
		}
		_, err := session.New(session.Options{Clients: []*nearcache.Client{reader.Client}})
		Check(t, err)
	})
}

func TestRequireBusAppliesOnDisconnectToALaggingBroker(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		_, failing, _, fails := f.pair(t, func(o *nearcache.Options) { o.OnDisconnect = nearcache.FailReads })
		_, stale, writes, serves := f.pair(t, func(o *nearcache.Options) { o.OnDisconnect, o.StaleLimit = nearcache.ServeStale, 10*time.Second })
		for _, node := range []fleetNode{failing, stale} {
			node.link.lag()
			defer node.link.catchUp()
			AwaitDown(t, node.Client)
		}
		f.source.Set("k", "new")
		Check(t, writes.Delete(t.Context(), "k"))
		if _, err := fails.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrDisconnected) {
			t.Errorf("FailReads: %v, want ErrDisconnected", err)
		}
		if item, err := serves.GetItem(t.Context(), "k"); err != nil || item.Value != "old" || !item.Stale {
			t.Errorf("ServeStale: %+v, %v; want the old value, marked as stale", item, err)
		}
		time.Sleep(10 * time.Second)
		Want(t, serves, "k", "new")
	})
}

func TestRequireBusReconnect(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		_, reader, writes, reads := f.pair(t)
		reconnect := func(closing broadcast.Reason, meanwhile func()) {
			reader.link.receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect, Open: true})
			AwaitDown(t, reader.Client)
			if err := reader.Fence(t.Context()); !errors.Is(err, nearcache.ErrDisconnected) {
				t.Errorf("Fence without a broker: %v, want ErrDisconnected", err)
			}
			meanwhile()
			reader.link.receiver.Gap(broadcast.Gap{Reason: closing})
			AwaitReady(t, reader.Client)
			Fence(t, reader.Client)
		}
		reconnect(broadcast.Resumed, func() {})
		if !InLocal(reads, "k") {
			t.Error("L1 was flushed after a complete replay")
		}
		reconnect(broadcast.Reconnect, func() {
			reader.link.lag()
			f.source.Set("k", "new")
			Check(t, writes.Delete(t.Context(), "k"))
			reader.link.mu.Lock()
			reader.link.late = nil
			reader.link.mu.Unlock()
			reader.link.catchUp()
		})
		Want(t, reads, "k", "new")
		if f.redis != nil {
			Eventually(t, "L1 is refilled", func() bool { return InLocal(reads, "other") })
		}
	})
}

func TestRequireBusAnnouncesAPendingWriteLater(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		writer, _, writes, reads := f.pair(t)
		writer.link.refuse(true)
		f.source.Set("k", "new")
		wantPending(t, writes.Set(t.Context(), "k", "new"))
		time.Sleep(40 * time.Second) // beyond the timeout of the bus's outbox
		if pending := writer.Health().Undelivered; pending.Keys != 1 {
			t.Errorf("pending: %+v, want one key", pending)
		}
		writer.link.refuse(false)
		awaitDelivered(t, writer)
		Want(t, reads, "k", "new", nearcache.Fresh())
	})
}

// ErrPending must mean that Redis holds the update, because the caller does not repeat it.
func TestRequireBusRetriesAConflictingUpdateWithoutABroker(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		writer, _, writes, _ := f.pair(t)
		writer.link.refuse(true)
		defer writer.link.refuse(false)
		_, err := writes.Update(t.Context(), "k", func(value string, _ bool) (string, error) {
			if value == "old" {
				f.redis.Do(t, "SET", Prefix+"k", "new")
			}
			return value + "er", nil
		})
		wantPending(t, err)
		Want(t, writes, "k", "newer")
	})
}

func TestRequireBusDerivedValues(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		_, reader, writes, reads := f.pair(t)
		computed := 0
		values, err := derived.New(reader.Client, derived.Config[string, string]{Name: "copy", Compute: func(ctx context.Context, key string) (string, error) {
			computed++
			return reads.Get(ctx, key)
		}})
		Check(t, err)
		want := func(want string, computations int) {
			t.Helper()
			if value, err := values.Get(t.Context(), "k"); err != nil || value != want || computed != computations {
				t.Errorf("Get: %q, %v after %d computations; want %q after %d", value, err, computed, want, computations)
			}
		}
		want("old", 1)
		time.Sleep(10 * Bound)
		want("old", 1)
		reader.link.lag()
		defer reader.link.catchUp()
		f.source.Set("k", "new")
		Check(t, writes.Delete(t.Context(), "k"))
		AwaitPast(time.Now().Add(Bound))
		want("new", 2)
	})
}

// docs/modes.md#writes-of-other-programs describes this message.
func TestRequireBusHearsAnotherProgram(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		_, _, _, reads := f.pair(t)
		const key = Prefix + "k"
		f.redis.Do(t, "SET", key, "new")
		payload := append(binary.AppendUvarint(nil, uint64(len(key))), key...)
		Check(t, newBus(t, f.network).Publish(t.Context(), broadcast.Message{Topic: nearcache.BusTopic, Type: "keys", Version: 1, Payload: payload}))
		Want(t, reads, "k", "new", nearcache.Fresh())
		if !InLocal(reads, "other") {
			t.Error("the message has flushed L1")
		}
	})
}

func TestRequireBusOpenFailsWithoutItsBroker(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		options := f.options(newBus(t, f.network))
		options.StartWithoutRedis = true
		f.network.Disconnect()
		defer f.network.Connect()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := nearcache.Open(ctx, options)
		Mentions(t, err, "Options.Bus")
	})
}

func TestRequireBusBoundsPendingAnnouncements(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(nil)
		writer, _, _, reads := f.pair(t)
		writer.link.refuse(true)
		f.source.Set("k", "new")
		wantPending(t, writer.Invalidate(t.Context(), append(Numbered(strings.Repeat("x", 50_000), 100), "unknown:"+strings.Repeat("x", 60_000), Prefix+"k")...))
		if pending := writer.Health().Undelivered; pending.Keys > 90 || pending.Prefixes == 0 || pending.Lost > 0 {
			t.Errorf("pending: %+v, want a flush in place of the keys", pending)
		}
		writer.link.refuse(false)
		awaitDelivered(t, writer)
		Want(t, reads, "k", "new", nearcache.Fresh())
	})
}

// A reader that refetches after the first announcement finds the old value, because Redis has not executed the command yet.
func TestRequireBusAnnouncesALateCommandAgain(t *testing.T) {
	t.Parallel()
	for name, write := range map[string]func(context.Context, *nearcache.Cache[string]) error{
		"Delete": func(ctx context.Context, c *nearcache.Cache[string]) error { return c.Delete(ctx, "k") },
		"Set":    func(ctx context.Context, c *nearcache.Cache[string]) error { return c.Set(ctx, "k", "new") },
		"SetMany": func(ctx context.Context, c *nearcache.Cache[string]) error {
			return c.SetMany(ctx, map[string]string{"k": "new"})
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			f := newBoundedFleet(StartRedis(t))
			proxy := StartProxy(t, f.redis)
			writer := f.open(t, func(o *nearcache.Options) { o.Redis = OptionsFor(proxy).Redis }, OneConnection)
			writes, reads := StringCache(t, writer.Client, f.source.Load), StringCache(t, f.open(t).Client, f.source.Load)
			Warm(t, reads, "k", "old")
			proxy.Hold(DataRequests)
			f.source.Set("k", "new")
			ctx, cancel := context.WithTimeout(t.Context(), Bound/10)
			defer cancel()
			if err := write(ctx, writes); err == nil {
				t.Fatal("the write has succeeded without Redis")
			}
			time.Sleep(Bound / 10)
			Warm(t, reads, "k", "old")
			proxy.Release(DataRequests)
			time.Sleep(Bound)
			Want(t, reads, "k", "new", nearcache.Fresh())
		})
	}
}

func TestRequireBusServesL1WhileRedisIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		provider := new(Observables)
		writer, reader, writes, reads := f.pair(t, func(o *nearcache.Options) { o.MeterProvider = provider })
		f.redis.Kill()
		Eventually(t, "Health knows", func() bool { return !reader.Health().Ready })
		Mentions(t, errors.New(reader.Health().Reason), "Redis does not answer")
		since := reader.Health().Since
		time.Sleep(3 * time.Second)
		if later := reader.Health().Since; !later.Equal(since) {
			t.Errorf("Health.Since has moved from %v to %v", since, later)
		}
		staleness := make(map[bool]float64) // by whether it is that of the bus
		for series, value := range provider.Collect(t) {
			if strings.Contains(series, "tracking.staleness") {
				staleness[strings.Contains(series, " bus")] = value
			}
		}
		if len(staleness) != 2 || staleness[true] > Bound.Seconds() || staleness[false] < 3 {
			t.Errorf("the staleness is %v s for the bus and %v s for Redis", staleness[true], staleness[false])
		}
		if !InLocal(reads, "other") {
			t.Error("L1 does not serve an entry that the bus confirms")
		}
		f.source.Set("k", "new")
		wantPending(t, writes.Delete(t.Context(), "k"))
		Check(t, f.redis.Restart(t.Context()))
		awaitDelivered(t, writer)
		AwaitReady(t, reader.Client)
		Want(t, reads, "k", "new", nearcache.Fresh())
	})
}

func TestRequireBusSweepsReachKeysThatRedisHasEvicted(t *testing.T) {
	t.Parallel()
	for name, sweep := range map[string]func(context.Context, fleetNode, *nearcache.Cache[string]) error{
		"InvalidatePrefix": func(ctx context.Context, n fleetNode, _ *nearcache.Cache[string]) error {
			return n.InvalidatePrefix(ctx, Prefix)
		},
		"Clear": func(ctx context.Context, _ fleetNode, c *nearcache.Cache[string]) error {
			_, err := c.Clear(ctx, nearcache.BulkOptions{})
			return err
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			f := newBoundedFleet(StartRedis(t))
			writer, _, writes, reads := f.pair(t)
			Warm(t, writes, "k", "old")
			f.redis.Do(t, "DEL", Prefix+"k")
			f.source.Set("k", "new")
			Check(t, sweep(t.Context(), writer, writes))
			Want(t, writes, "k", "new")
			Want(t, reads, "k", "new", nearcache.Fresh())
		})
	}
}

func TestRequireBusAnnouncesARefresh(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		writer, reader := f.open(t), f.open(t)
		config := nearcache.Config[string]{Codec: nearcache.String(), Load: f.source.Load, TTL: 10 * time.Second}
		reads := NewCache(t, reader.Client, config)
		config.RefreshAhead = 0.5
		config.DetachedRefresh = true
		refreshes := NewCache(t, writer.Client, config)
		Warm(t, refreshes, "k", "old")
		Warm(t, reads, "k", "old")
		f.source.Set("k", "new")
		time.Sleep(7 * time.Second)
		Want(t, refreshes, "k", "old")
		time.Sleep(2 * Bound)
		Want(t, reads, "k", "new")
	})
}

func TestRequireBusDeletionsReachFailSafe(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		writer, reader := f.open(t), f.open(t)
		var failure error
		config := nearcache.Config[string]{
			Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
			Load: func(context.Context, string) (string, error) { return "old", failure },
		}
		writes, reads := NewCache(t, writer.Client, config), NewCache(t, reader.Client, config)
		Warm(t, reads, "k", "old")
		Check(t, writes.Delete(t.Context(), "k"))
		Fence(t, reader.Client)
		f.redis.Kill() // so that the tombstone cannot help
		failure = errors.New("the source is down")
		if value, err := reads.Get(t.Context(), "k"); !errors.Is(err, failure) {
			t.Errorf("Get: %q, %v; want the loader's error", value, err)
		}
	})
}

// The message arrives while the read waits for a fence, or only after the first fence has failed.
func TestRequireBusTagsHaveTheBound(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		patient := func(o *nearcache.Options) { o.MaxStaleness = Endless }
		writer, reader := f.open(t), f.open(t, patient)
		writes, reads := f.tagged(t, writer), f.tagged(t, reader)
		value := "old"
		for _, lag := range []time.Duration{Bound / 10, nearcache.DefaultRemoteTimeout + Bound} {
			for range 3 {
				WantTagged(t, reads, "a/k", value)
			}
			reader.link.lag()
			value += "er"
			f.source.Set("a/k", value)
			Check(t, writes.InvalidateTag(t.Context(), "tenant:a"))
			time.AfterFunc(lag, reader.link.catchUp)
			WantTagged(t, reads, "a/k", value, nearcache.Fresh())
			time.Sleep(lag)
			Check(t, reader.Flush(t.Context()))
		}
	})
}

// Redis evicts a generation, and a third node creates the next one. The writer and the reader still hold the first.
func TestRequireBusWritesFindARecreatedGeneration(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		writer, reader, creator := f.open(t), f.open(t), f.open(t)
		writes, reads, creates := f.tagged(t, writer), f.tagged(t, reader), f.tagged(t, creator)
		for range 3 {
			WantTagged(t, writes, "a/k", "old")
			WantTagged(t, reads, "a/k", "old")
		}
		f.redis.Do(t, "DEL", Prefix+"tag:tenant:a")
		WantTagged(t, creates, "a/k", "old")
		f.source.Set("a/k", "new")
		Check(t, writes.Delete(t.Context(), "a/k"))
		WantTagged(t, creates, "a/k", "new", nearcache.Fresh())
		WantTagged(t, reads, "a/k", "new", nearcache.Fresh())

		published := writer.bus.Stats().Published
		Check(t, writes.Delete(t.Context(), "a/k"))
		if n := writer.bus.Stats().Published - published; n != 1 {
			t.Errorf("a write under known generations published %d messages, want 1", n)
		}
	})
}

func TestRequireBusWaitersNoticeTheEndOfALease(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		const load = 4 * time.Millisecond
		slow := func(ctx context.Context, key string) (string, error) {
			time.Sleep(load)
			return f.source.Load(ctx, key)
		}
		loads, waits := StringCache(t, f.open(t).Client, slow), StringCache(t, f.open(t).Client, slow)
		loading := Reading(t.Context(), loads, "k")
		time.Sleep(load / 4)
		began := time.Now()
		Want(t, waits, "k", "old")
		if waited := time.Since(began); waited > 2*load || f.source.Loads.Load() != 1 {
			t.Errorf("the read waited %v for a load of %v, and there were %d loads", waited, load, f.source.Loads.Load())
		}
		Receive(t, "the load", loading)
	})
}

func TestRequireBusClientsShareABus(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		writer := f.open(t)
		writes, reads := StringCache(t, writer.Client, f.source.Load), StringCache(t, Open(t, f.options(writer.bus)), f.source.Load)
		Warm(t, reads, "k", "old")
		f.source.Set("k", "new")
		Check(t, writes.Delete(t.Context(), "k"))
		Want(t, reads, "k", "new", nearcache.Fresh())
	})
}

func TestRequireBusRefusals(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		node := f.open(t)
		_, err := node.Rueidis()
		Mentions(t, err, "drop-in client", "RequireBus", "RequireTracking")
		_, err = mirror.New(t.Context(), node.Client, mirror.Config[string]{Name: "m", Prefix: Prefix})
		Mentions(t, err, "mirror", "RequireBus", "RequireTracking")
		Mentions(t, node.SetUntracked(), "RequireBus", "SetBypass")

		fenceless, err := broadcast.New(broadcast.Options{Transport: struct{ broadcast.Transport }{f.network.Transport()}})
		Check(t, err)
		defer func() { Check(t, fenceless.Close(t.Context())) }()
		for want, change := range map[string]func(*nearcache.Options){
			"only with Bus":              func(o *nearcache.Options) { o.Bus = nil },
			"Options.Canary":             func(o *nearcache.Options) { o.Canary = time.Second },
			"Options.Verify":             func(o *nearcache.Options) { o.Verify.SampleRate = 1 },
			"Options.FollowReplicas":     func(o *nearcache.Options) { o.FollowReplicas = true },
			broadcast.ErrNoFence.Error(): func(o *nearcache.Options) { o.Bus, o.StartWithoutRedis = fenceless, true },
		} {
			options := f.options(node.bus)
			change(&options)
			_, err := nearcache.Open(t.Context(), options)
			Mentions(t, err, want, "RequireBus")
		}
	})
}

func TestRequireBusStartsWithoutRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		f.redis.Kill()
		node := f.open(t, func(o *nearcache.Options) { o.StartWithoutRedis = true })
		reads := StringCache(t, node.Client, f.source.Load)
		Want(t, reads, "k", "old")
		Check(t, f.redis.Restart(t.Context()))
		AwaitReady(t, node.Client)
		Warm(t, reads, "k", "old")
	})
}
