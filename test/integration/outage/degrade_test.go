package outage_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const (
	degradedLine = "nearcache: L1 is degraded: the server sends no invalidations; will try again"
	promotedLine = "nearcache: L1 is kept coherent by tracking again"
)

// unpromised fails the test if reads with a bound of their own are answered from L1, or a fence is, while nothing is promised.
func unpromised(t *testing.T, server Redis, client *nearcache.Client, cache *nearcache.Cache[string]) {
	t.Helper()
	_, _ = cache.Get(t.Context(), "bounded")
	before := StatsOf(client)
	for i, option := range []nearcache.ReadOption{nearcache.Fresh(), nearcache.BypassL1, nearcache.MaxStaleness(Endless)} {
		value := fmt.Sprintf("fresh %d", i)
		server.Do(t, "SET", Prefix+"bounded", value)
		one := Get(t, cache, "bounded", option)
		many, err := cache.GetMany(t.Context(), []string{"bounded"}, option)
		Check(t, err)
		// A read with a weak bound may share the fetch of the one before.
		if weak := i == 2; !weak && (one != value || many["bounded"] != value) {
			t.Errorf("read %d: %q and %q, want %q", i, one, many["bounded"], value)
		}
	}
	if after := StatsOf(client); after.LocalHits+after.LocalStale != before.LocalHits+before.LocalStale {
		t.Errorf("a read with a bound was answered from L1: %+v, before %+v", after, before)
	}
	if err := client.Fence(Bounded(t)); !errors.Is(err, nearcache.ErrNoTracking) {
		t.Errorf("a fence where nothing is promised: %v", err)
	}
}

// A user without the right to tracking is given it, and loses it again.
func TestDegradeToTTL(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Users: []string{"node on >secret ~* +@all -client"}}) // Redis 6.2 cannot take away a part of it
	options := OptionsFor(server)
	options.Redis.Username, options.Redis.Password = "node", "secret"
	_, err := nearcache.Open(Bounded(t), options)
	Mentions(t, err, "CLIENT TRACKING", "+client|tracking")
	if !errors.Is(err, nearcache.ErrNoTracking) {
		t.Errorf("RequireTracking: %v", err)
	}

	book, provider := new(Logbook), new(Observables)
	Degrading(&options, Endless)
	options.Name = "degraded to ttl"
	options.Logger, options.MeterProvider = book.Logger(), provider
	options.OnDisconnect = nearcache.FailReads // which is about another thing
	client := Open(t, options)
	cache := StringCache(t, client, nil)
	modeIs := func(mode nearcache.Mode) {
		t.Helper()
		health, stats := client.Health(), client.Stats()
		if !health.Ready || health.Mode != mode || health.Link.Mode != mode || stats.Link.Mode != mode || stats.Link.Live != (mode == nearcache.ModeTracking) {
			t.Errorf("health %+v, stats %+v", health, stats.Link)
		}
		encoded, err := json.Marshal(health)
		Check(t, err)
		if !strings.Contains(string(encoded), fmt.Sprintf(`"ready":true,"mode":%q`, mode)) {
			t.Errorf("%s", encoded)
		}
		if degraded := mode != nearcache.ModeTracking; degraded != strings.Contains(health.Reason, "+client|tracking") {
			t.Errorf("reason %q", health.Reason)
		}
		for _, m := range []nearcache.Mode{nearcache.ModeTracking, nearcache.ModeBroadcast, nearcache.ModeTTL, nearcache.ModeOff} {
			got := provider.Collect(t)[fmt.Sprintf("nearcache.tracking.mode %v degraded to ttl primary 127.0.0.1", m)]
			if (got == 1) != (m == mode) {
				t.Errorf("the metric of mode %v is %v", m, got)
			}
		}
	}
	changesTo := func(mode nearcache.Mode, line string, times int) {
		t.Helper()
		AwaitMode(t, client, mode)
		Eventually(t, "the change is logged", func() bool { return book.Messages(t)[line] >= times })
		AwaitReady(t, client)
	}
	modeIs(nearcache.ModeTTL)
	unpromised(t, server, client, cache)

	// L1 serves, and says that nothing is guaranteed.
	server.Do(t, "SET", Prefix+"k", "old")
	read := time.Now()
	Want(t, cache, "k", "old")
	item, err := cache.GetItem(t.Context(), "k")
	Check(t, err)
	if !item.Stale || !errors.Is(item.Reason, nearcache.ErrNoTracking) || item.Age > time.Since(read) {
		t.Errorf("%+v", item)
	}
	if stale := StatsOf(client).LocalStale; stale == 0 {
		t.Error("nothing was served from L1")
	}
	wrapped, err := client.Rueidis()
	Check(t, err)
	for _, value := range []string{"one", "two", "two"} {
		server.Do(t, "SET", Prefix+"wrapped", value)
		result := wrapped.DoCache(Bounded(t), wrapped.B().Get().Key(Prefix+"wrapped").Cache(), time.Minute)
		if got, err := result.ToString(); err != nil || got != value || result.IsCacheHit() {
			t.Errorf("DoCache: %q, %v, from L1: %v", got, err, result.IsCacheHit())
		}
	}
	Check(t, cache.Set(t.Context(), "k", "mine"))
	Want(t, cache, "k", "mine")
	Check(t, cache.Delete(t.Context(), "k"))
	if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("after Delete: %v", err)
	}
	if got := book.Messages(t); got[degradedLine] != 1 || got[promotedLine] != 0 {
		t.Errorf("log: %v", got)
	}

	// Promotion, without a new connection for data.
	server.Do(t, "SET", Prefix+"k", "old")
	Want(t, cache, "k", "old")
	server.Do(t, "ACL", "SETUSER", "node", "+client", "+client|tracking")
	changesTo(nearcache.ModeTracking, promotedLine, 1)
	modeIs(nearcache.ModeTracking)
	server.Do(t, "SET", Prefix+"k", "promised")
	Want(t, cache, "k", "promised", nearcache.Fresh())
	Warm(t, cache, "k", "promised")
	Fence(t, client)
	if got := book.Messages(t); got[degradedLine] != 1 || got[promotedLine] != 1 {
		t.Errorf("log: %v", got)
	}

	// Demotion, when the link is lost and may not be made again.
	server.Do(t, "ACL", "SETUSER", "node", "-client")
	server.Do(t, "CLIENT", "KILL", "USER", "node")
	changesTo(nearcache.ModeTTL, degradedLine, 2)
	modeIs(nearcache.ModeTTL)
	Eventually(t, "the connections for data are made anew", func() bool {
		_, err := cache.Get(t.Context(), "k", nearcache.BypassL1)
		return err == nil
	})
	unpromised(t, server, client, cache)
	if got := book.Messages(t); got[degradedLine] != 2 || got[promotedLine] != 1 {
		t.Errorf("log: %v", got)
	}

	// A degraded node whose server is away is not ready.
	server.Kill()
	Eventually(t, "the node is not ready", func() bool { return !client.Health().Ready })
	Check(t, server.Restart(t.Context()))
	Eventually(t, "the node is ready again", func() bool { return client.Health().Ready })
}

// A degraded node serves an item from L1 for DegradedTTL, and no longer.
func TestDegradedTTL(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const ttl = 5 * time.Second
		server := StartMemory(t)
		server.Server.Disable("CLIENT TRACKING")
		options := OptionsFor(server)
		Degrading(&options, ttl)
		cache := StringCache(t, Open(t, options), nil)
		server.Do(t, "SET", Prefix+"k", "old")
		Want(t, cache, "k", "old")
		read := time.Now()
		server.Do(t, "SET", Prefix+"k", "new")
		AwaitPast(read.Add(ttl - time.Millisecond))
		Want(t, cache, "k", "old")
		AwaitPast(read.Add(ttl))
		Want(t, cache, "k", "new")
	})
}

// No push tells a degraded node that another node's load has ended. Its wait must still be in proportion to that load.
func TestDegradedWaitersNoticeTheEndOfALease(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const load = 4 * time.Millisecond
		server := StartMemory(t)
		server.Server.Disable("CLIENT TRACKING")
		options := OptionsFor(server)
		Degrading(&options, Endless)
		loads := StringCache(t, Open(t, options), func(context.Context, string) (string, error) {
			time.Sleep(load)
			return "shared", nil
		})
		waits := StringCache(t, Open(t, options), func(context.Context, string) (string, error) { return "loaded again", nil })
		loading := Reading(t.Context(), loads, "k")
		time.Sleep(load / 4)
		began := time.Now()
		Want(t, waits, "k", "shared")
		if waited := time.Since(began); waited > 2*load {
			t.Errorf("the read waited %v for a load of %v", waited, load)
		}
		Receive(t, "the load", loading)
	})
}

// withoutHello makes a proxy answer that HELLO is unknown.
func withoutHello(args []string) ([]string, bool) {
	if (Request{Args: args}).Is("HELLO") {
		args = append([]string{"HELLO?"}, args[1:]...)
	}
	return args, true
}

// A proxy that does not know RESP3, and is replaced by one that does.
func TestDegradeBehindAProxyWithoutRESP3(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	p := StartProxy(t, server)
	p.SetIntercept(withoutHello)
	options := OptionsFor(p)
	_, err := nearcache.Open(Bounded(t), options)
	if !errors.Is(err, nearcache.ErrNoTracking) {
		t.Errorf("RequireTracking: %v", err)
	}
	Degrading(&options, nearcache.NoLocal)
	client := Open(t, options)
	cache := StringCache(t, client, NewSource(map[string]string{"k": "loaded"}).Load)
	if health := client.Health(); !health.Ready || health.Mode != nearcache.ModeOff || !strings.Contains(health.Reason, "HELLO") {
		t.Errorf("%+v", health)
	}
	Want(t, cache, "k", "loaded")
	for i := range 5 {
		value := fmt.Sprint(i)
		server.Do(t, "SET", Prefix+"k", value)
		Want(t, cache, "k", value) // without an L1 every read sees the last write
	}
	unpromised(t, server, client, cache)
	stats := client.Stats()
	if got := stats.Caches["test"]; got.LocalHits+got.LocalStale != 0 || got.LocalBypasses < 5 || stats.Local.Fills.Accepted != 0 {
		t.Errorf("%+v", stats)
	}
	p.SetIntercept(nil)
	AwaitMode(t, client, nearcache.ModeTracking)
	Warm(t, cache, "k", "4")
	server.Do(t, "SET", Prefix+"k", "promised")
	Want(t, cache, "k", "promised", nearcache.Fresh())
}

// A program that can speak RESP2 alone.
func TestDegradeInRESP2(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Password: "secret"})
	options := OptionsFor(server)
	options.Redis.AlwaysRESP2, options.Redis.Password = true, "secret"
	if _, err := nearcache.Open(Bounded(t), options); !errors.Is(err, nearcache.ErrNoTracking) {
		t.Errorf("RequireTracking: %v", err)
	}
	Degrading(&options, time.Minute)
	client := Open(t, options)
	cache := StringCache(t, client, NewSource(map[string]string{"k": "loaded"}).Load)
	Want(t, cache, "k", "loaded")
	Want(t, cache, "k", "loaded")
	Check(t, cache.SetMany(t.Context(), map[string]string{"a": "1", "b": "2"}))
	_, err := cache.Update(t.Context(), "a", func(current string, _ bool) (string, error) { return current + "1", nil })
	Check(t, err)
	items, err := cache.GetMany(t.Context(), []string{"a", "b"})
	Check(t, err)
	if items["a"] != "11" || items["b"] != "2" {
		t.Errorf("GetMany: %v", items)
	}
	unpromised(t, server, client, cache)
	if health := client.Health(); !health.Ready || health.Mode != nearcache.ModeTTL || !strings.Contains(health.Reason, "AlwaysRESP2") {
		t.Errorf("%+v", health)
	}
}

// A node that has started without Redis must accept every server that Open accepts.
func TestDegradeAfterStartWithoutRedis(t *testing.T) {
	t.Parallel()
	for name, resp2 := range map[string]bool{"AlwaysRESP2": true, "a proxy without RESP3": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := StartProxy(t, redistest.Start(t, redistest.Config{}))
			p.SetIntercept(withoutHello)
			p.Refuse(true)
			options := OptionsFor(p)
			options.StartWithoutRedis, options.Redis.AlwaysRESP2 = true, resp2
			Degrading(&options, time.Minute)
			client, err := nearcache.Open(Bounded(t), options)
			Check(t, err)
			defer CloseNode(t, client)
			p.Refuse(false)
			AwaitReady(t, client)
			AwaitMode(t, client, nearcache.ModeTTL)
			Check(t, StringCache(t, client, nil).Set(t.Context(), "k", "v"))
		})
	}
}

// A degraded node retries tracking rarely, but that must not prolong an outage.
func TestDegradedNodeIsReadySoonAfterAnOutage(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Server.Disable("CLIENT TRACKING")
		options := OptionsFor(server)
		Degrading(&options, time.Minute)
		client := Open(t, options)
		server.Kill()
		AwaitDown(t, client)
		AwaitPast(time.Now().Add(10 * time.Second))
		Check(t, server.Restart(t.Context()))
		AwaitPast(time.Now().Add(options.RemoteTimeout))
		if health := client.Health(); !health.Ready {
			t.Errorf("one RemoteTimeout after the outage: %s", health.Reason)
		}
	})
}

// A proxy that takes the command and passes nothing on: only a write shows it.
func TestDegradeBehindAProxyThatLies(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		p := StartProxy(t, server)
		p.SetIntercept(func(args []string) ([]string, bool) {
			switch r := (Request{Args: args}); {
			case r.Is("CLIENT", "TRACKING"):
				return []string{"CLIENT", "SETNAME", "x"}, true
			case r.Is("CLIENT", "TRACKINGINFO"):
				return []string{"CLIENT", "UNHEARDOF"}, true
			}
			return args, true
		})
		options := OptionsFor(p)
		Degrading(&options, 0) // MaxStaleness
		options.MaxStaleness = Bound
		client := Open(t, options)
		cache := StringCache(t, client, nil)
		if health := client.Health(); health.Mode != nearcache.ModeTTL || !strings.Contains(health.Reason, "caused no invalidation") {
			t.Errorf("%+v", health)
		}
		unpromised(t, server, client, cache)
		server.Do(t, "SET", Prefix+"k", "old")
		Want(t, cache, "k", "old")
		server.Do(t, "SET", Prefix+"k", "new")
		overwritten := time.Now()
		for began := time.Now(); Get(t, cache, "k") != "new"; began = time.Now() {
			if began.Sub(overwritten) > Bound {
				t.Fatal("the bound does not hold")
			}
			time.Sleep(time.Millisecond)
		}
		// A new link that is no better does not count, and one that is does.
		p.Cut(IsLink)
		p.SetIntercept(nil)
		p.Cut(func(bool) bool { return true })
		AwaitMode(t, client, nearcache.ModeTracking)
		Warm(t, cache, "k", "new")
		server.Do(t, "SET", Prefix+"k", "promised")
		Want(t, cache, "k", "promised", nearcache.Fresh())
	})
}

// With a bus, what is written through this library is seen at once.
func TestDegradeToBroadcast(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Users: []string{"poor on >secret ~* +@all -client"}})
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	const ttl = 10 * time.Minute
	node := func(user string) (*nearcache.Client, *nearcache.Cache[string]) {
		bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
		Check(t, err)
		t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
		options := OptionsFor(server)
		if user != "" {
			options.Redis.Username, options.Redis.Password = user, "secret"
		}
		Degrading(&options, ttl)
		options.Bus = bus
		client := Open(t, options)
		return client, StringCache(t, client, nil)
	}
	rich, richCache := node("")
	poor, poorCache := node("poor")
	if rich.Health().Mode != nearcache.ModeTracking || poor.Health().Mode != nearcache.ModeBroadcast {
		t.Fatalf("modes %v and %v", rich.Health().Mode, poor.Health().Mode)
	}
	unpromised(t, server, poor, poorCache)
	seen := func(value string) {
		t.Helper()
		Eventually(t, "the degraded node has seen "+value, func() bool {
			got, err := poorCache.Get(t.Context(), "k")
			return err == nil && got == value
		})
		if !InLocal(poorCache, "k") {
			Want(t, poorCache, "k", value)
		}
	}
	Check(t, richCache.Set(t.Context(), "k", "one"))
	seen("one")
	Check(t, richCache.SetMany(t.Context(), map[string]string{"k": "two"}))
	seen("two")
	_, err := richCache.Update(t.Context(), "k", func(string, bool) (string, error) { return "three", nil })
	Check(t, err)
	seen("three")
	Eventually(t, "the degraded node uses L1", func() bool {
		Want(t, poorCache, "k", "three")
		return StatsOf(poor).LocalStale > 0
	})
	_, err = richCache.Clear(t.Context(), nearcache.BulkOptions{})
	Check(t, err)
	Eventually(t, "the degraded node has seen Clear", func() bool {
		_, err := poorCache.Get(t.Context(), "k")
		return errors.Is(err, nearcache.ErrNotFound)
	})

	// An open gap is the next step down. When it closes, what messages might have told is forgotten.
	Check(t, richCache.Set(t.Context(), "k", "four"))
	seen("four")
	network.Disconnect()
	AwaitMode(t, poor, nearcache.ModeTTL)
	server.Do(t, "SET", Prefix+"k", "five")
	network.Connect()
	AwaitMode(t, poor, nearcache.ModeBroadcast)
	Want(t, poorCache, "k", "five")
	Check(t, richCache.Set(t.Context(), "k", "six"))
	seen("six")

	Check(t, rich.Flush(t.Context()))
	Eventually(t, "a flush reaches the degraded node", func() bool { return !InLocal(poorCache, "k") })
	seen("six")

	// The other way about: what the degraded node writes the tracked one is told of by Redis.
	Warm(t, richCache, "k", "six")
	Check(t, poorCache.Set(t.Context(), "k", "seven"))
	Want(t, richCache, "k", "seven", nearcache.Fresh())

	server.Do(t, "ACL", "SETUSER", "poor", "+client")
	AwaitMode(t, poor, nearcache.ModeTracking)
	server.Do(t, "SET", Prefix+"k", "eight")
	Want(t, poorCache, "k", "eight", nearcache.Fresh())
}

// A link that turns out to be mute is given up, and the next one is not trusted before it has proved itself.
func TestDegradeWhenTheCanaryIsNotHeard(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.Canary, options.MaxStaleness = 20*time.Millisecond, 100*time.Millisecond
		var logs Logs
		options.Logger = logs.Logger()
		Degrading(&options, time.Minute)
		client := Open(t, options)
		cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), Load: FromSource})

		server.DropPushes(true)
		AwaitMode(t, client, nearcache.ModeTTL)
		// The next connection's test write fails too, and may already have replaced the reason.
		reason := client.Health().Reason
		if !strings.Contains(reason, "Options.Canary") && !strings.Contains(reason, "caused no invalidation") {
			t.Errorf("reason %q", reason)
		}
		Eventually(t, "the log blames the canary", func() bool { return strings.Contains(logs.String(), "Options.Canary") })
		unpromised(t, server, client, cache)

		server.DropPushes(false)
		AwaitMode(t, client, nearcache.ModeTracking)
		Warm(t, cache, "k", "of k")
	})
}

// What is read all the time is refreshed in time where nothing is promised, too.
func TestDegradeRefreshesAhead(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Server.Disable("CLIENT TRACKING")
		options := OptionsFor(server)
		Degrading(&options, time.Minute)
		items := NewSource(map[string]string{"k": "one"})
		cache := NewCache(t, Open(t, options), nearcache.Config[string]{Codec: nearcache.String(), Load: items.Load, TTL: 20 * time.Second, DetachedRefresh: true, RefreshAhead: 0.5})
		Want(t, cache, "k", "one")
		items.Set("k", "two")
		time.Sleep(11 * time.Second) // into the last half of its TTL
		Want(t, cache, "k", "one")
		time.Sleep(time.Second)
		Want(t, cache, "k", "two")
	})
}

func TestDegradeOptions(t *testing.T) {
	t.Parallel()
	bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	for name, test := range map[string]struct {
		change func(*nearcache.Options)
		words  []string
	}{
		"unknown policy":       {func(o *nearcache.Options) { o.Tracking = 7 }, []string{"Tracking", "TrackingPolicy(7)", "RequireTracking", "Degrade"}},
		"a life without":       {func(o *nearcache.Options) { o.DegradedTTL = time.Second }, []string{"DegradedTTL", "Degrade"}},
		"a tiny life":          {func(o *nearcache.Options) { Degrading(o, 1) }, []string{"DegradedTTL", "1ns", "1ms"}},
		"a long life":          {func(o *nearcache.Options) { Degrading(o, time.Hour) }, []string{"DegradedTTL", "10m"}},
		"a bus for no L1":      {func(o *nearcache.Options) { Degrading(o, nearcache.NoLocal); o.Bus = bus }, []string{"DegradedTTL", "Bus"}},
		"a bus and no Degrade": {func(o *nearcache.Options) { o.Bus = bus }, []string{"Bus", "Redis", "Degrade"}},
		"no Redis": {func(o *nearcache.Options) {
			Degrading(o, time.Second)
			o.Bus, o.Redis.InitAddress, o.Prefixes = bus, nil, nil
		}, []string{"Tracking", "Redis"}},
	} {
		options := OptionsAt(Nowhere(t))
		test.change(&options)
		_, err := nearcache.Open(t.Context(), options)
		if err == nil {
			t.Fatalf("%s: no error", name)
		}
		Mentions(t, err, append(test.words, "nearcache: Options.")...)
	}
	for mode, name := range map[nearcache.Mode]string{nearcache.ModeTracking: "tracking", nearcache.ModeBroadcast: "broadcast", nearcache.ModeTTL: "ttl",
		nearcache.ModeOff: "off", 7: "Mode(7)"} {
		if got := mode.String(); got != name {
			t.Errorf("%q, want %q", got, name)
		}
		var read nearcache.Mode
		if err := read.UnmarshalText([]byte(name)); mode <= nearcache.ModeOff && (err != nil || read != mode) || mode > nearcache.ModeOff && err == nil {
			t.Errorf("%q is read as %v, %v", name, read, err)
		}
	}
	if nearcache.RequireTracking.String() != "RequireTracking" || nearcache.Degrade.String() != "Degrade" {
		t.Error("names of policies")
	}
}
