package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The facts about a single server that the promise rests on: each as the server shows it on the wire, where that can be seen, and as
// a node copes with it. A server version that breaks one of them breaks the test that has its name.

func TestFact01OnePushPerTurn(t *testing.T) {
	t.Parallel()
	const many = 20_000
	const script = `for i = 1, ARGV[1] do redis.call('SET', KEYS[1] .. i, ARGV[2]) end`

	t.Run("on the wire", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		link := dialLink(t, server, Prefix)
		server.Do(t, "EVAL", script, "1", Prefix, strconv.Itoa(many), "v")
		if keys := link.invalidated(t); len(keys) != many {
			t.Errorf("the first push has %d keys of %d", len(keys), many)
		}
		server.Do(t, "EVAL", "for _, k in ipairs({'b', 'a', 'b', 'a'}) do redis.call('SET', KEYS[1] .. k, 'v') end", "1", Prefix)
		if keys := link.invalidated(t); !slices.Equal(keys, []string{Prefix + "a", Prefix + "b"}) {
			t.Errorf("a turn that wrote two keys twice each was pushed as %q", keys)
		}
		link.settles(t)
	})

	t.Run("on a node", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		options := OptionsFor(server)
		options.MaxStaleness = Endless
		options.RemoteTimeout = time.Minute // a heartbeat waits until the node has applied the push
		client := Open(t, options)
		cache := StringCache(t, client, nil)
		server.Do(t, "EVAL", script, "1", Prefix, strconv.Itoa(many), "old")
		Fence(t, client)
		for i := 1; i <= many; i += many / 20 {
			Warm(t, cache, strconv.Itoa(i), "old")
		}
		server.Do(t, "EVAL", script, "1", Prefix, strconv.Itoa(many), "new")
		Fence(t, client)
		for i := 1; i <= many; i += many / 20 {
			Want(t, cache, strconv.Itoa(i), "new")
		}
		if link := client.Stats().Link; link.Reconnects != 0 || !link.Live {
			t.Errorf("a large push cost the link: %+v", link)
		}
	})
}

// A push that came before the reply of a read would be forgotten by the time the read is stored.
func TestFact02PushNeverPrecedesTheReplyOfAnEarlierRead(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	link := dialLink(t, server, Prefix)
	outside := server.Client(t)
	var writing sync.WaitGroup
	defer writing.Wait()
	end := make(chan struct{})
	defer close(end)
	server.Do(t, "SET", Prefix+"k", "0")
	link.invalidated(t)
	writing.Go(func() {
		for !IsClosed(end) {
			if err := outside.Do(context.Background(), outside.B().Incr().Key(Prefix+"k").Build()).Error(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	// Each push stands for one increment or more, so a reply of n comes after n pushes at most.
	pushes := 0
	for range 500 {
		link.send(t, "GET", Prefix+"k")
		for reply := false; !reply; {
			switch message := link.receive(t).(type) {
			case push:
				pushes++
			case string:
				reply = true
				version, err := strconv.Atoi(message)
				Check(t, err)
				if pushes > version {
					t.Fatalf("%d pushes came before the reply of a read that saw %d writes", pushes, version)
				}
			}
		}
	}
}

func TestFact03FenceIsTwoRoundTrips(t *testing.T) {
	t.Parallel()

	t.Run("sees every acknowledged write", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		options := OptionsFor(server)
		options.MaxStaleness = Endless
		client := Open(t, options)
		cache := NewCache(t, client, nearcache.Config[int]{})
		outside := server.Client(t)
		server.Do(t, "SET", Prefix+"k", "0")
		end := make(chan struct{})
		var noise sync.WaitGroup
		defer noise.Wait()
		defer close(end)
		for range 2 {
			noise.Go(func() { // readers keep L1 filled, and fences outstanding
				for !IsClosed(end) {
					_, _ = cache.Get(t.Context(), "k")
					_ = client.Fence(t.Context())
				}
			})
		}
		for range 200 {
			version, err := outside.Do(t.Context(), outside.B().Incr().Key(Prefix+"k").Build()).AsInt64()
			Check(t, err)
			Fence(t, client)
			if got := Get(t, cache, "k"); int64(got) < version {
				t.Fatalf("after a fence that followed write %d, a read was given %d", version, got)
			}
		}
	})

	RunVirtual(t, "with one question outstanding", func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		client := Open(t, OptionsFor(proxy))
		onLink := func() int { // without what the next link asks at its start
			return len(proxy.Requests(func(r Request) bool { return r.Link && r.Is("ROLE") })) - proxy.Count("CLIENT", "TRACKINGINFO")
		}
		proxy.Hold(LinkReplies)
		ctx, cancel := context.WithCancel(t.Context())
		var fences sync.WaitGroup
		before := onLink()
		for range 50 {
			fences.Go(func() { _ = client.Fence(ctx) })
		}
		// The link is given up when its deadline passes without a reply: all that time it asked once.
		AwaitDown(t, client)
		if asked := onLink() - before; asked > 1 {
			t.Errorf("%d questions were sent without waiting for a reply", asked)
		}
		cancel()
		fences.Wait()
	})

	RunVirtual(t, "shared by its callers", func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		options := OptionsFor(proxy)
		options.MaxStaleness = Endless
		client := Open(t, options)
		Fence(t, client)
		before := proxy.Count("ROLE")
		const callers = 500
		var fences sync.WaitGroup
		for range callers {
			fences.Go(func() {
				if err := client.Fence(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		fences.Wait()
		if trips := proxy.Count("ROLE") - before; trips > callers/2 {
			t.Errorf("%d fences made %d round trips", callers, trips)
		}
	})

	t.Run("BUSY is no answer", func(t *testing.T) {
		t.Parallel()
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness, o.RemoteTimeout = Bound, Bound })
		n.Server.Do(t, "CONFIG", "SET", "lua-time-limit", "20")
		busy := make(chan struct{})
		go func() {
			defer close(busy)
			_ = n.Server.Command(context.Background(), "EVAL", "while true do end", "0").Error() // it is killed below
		}()
		n.Server.(*redistest.Server).AwaitBusy(t)
		AwaitPast(time.Now().Add(Bound))
		ctx, cancel := context.WithTimeout(t.Context(), Bound)
		defer cancel()
		if err := n.Client.Fence(ctx); err == nil {
			t.Error("a fence succeeded on a server that answers BUSY")
		}
		if value, err := n.Cache.Get(t.Context(), "k", nearcache.MaxStaleness(Bound)); err == nil {
			t.Errorf("past the bound, from a server that answers BUSY: %q", value)
		} else if !errors.Is(err, nearcache.ErrUnavailable) {
			t.Error(err)
		}
		n.Server.Do(t, "SCRIPT", "KILL")
		Receive(t, "the script ends", busy)
		n.Recover(t, "old")
	})
}

func TestFact04ExpiryIsBoundedByPTTL(t *testing.T) {
	t.Parallel()
	const life = time.Second
	milliseconds := strconv.FormatInt(life.Milliseconds(), 10)

	start := func(t *testing.T) (*redistest.Server, *nearcache.Client, *nearcache.Cache[string]) {
		t.Helper()
		server := redistest.Start(t, redistest.Config{})
		server.Do(t, "DEBUG", "SET-ACTIVE-EXPIRE", "0") // it never gets round to it
		options := OptionsFor(server)
		options.MaxStaleness = Endless
		client := Open(t, options)
		return server, client, StringCache(t, client, nil)
	}
	gone := func(t *testing.T, cache *nearcache.Cache[string], key string) {
		t.Helper()
		if value, err := cache.Get(t.Context(), key); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("after its life had ended: %q, %v", value, err)
		}
	}

	// alive writes a key that lives for life, has it read in time, which a busy machine may take several attempts for, and returns when
	// its life is over.
	alive := func(t *testing.T, write func(), read func() bool) {
		t.Helper()
		for {
			write()
			end := time.Now().Add(life)
			for time.Now().Before(end) {
				if read() {
					AwaitPast(end.Add(2 * time.Millisecond)) // the server reckons in whole milliseconds, and the last is still life
					return
				}
			}
		}
	}
	inL1 := func(t *testing.T, client *nearcache.Client, cache *nearcache.Cache[string]) func() bool {
		return func() bool {
			Fence(t, client)
			value, err := cache.Get(t.Context(), "k")
			if err == nil && value != "v" || err != nil && !errors.Is(err, nearcache.ErrNotFound) {
				t.Fatalf("%q, %v", value, err)
			}
			return err == nil && InLocal(cache, "k")
		}
	}

	t.Run("nothing is pushed", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		server.Do(t, "DEBUG", "SET-ACTIVE-EXPIRE", "0")
		link := dialLink(t, server, Prefix)
		server.Do(t, "SET", Prefix+"k", "v", "PX", "1")
		link.invalidated(t)
		AwaitPast(time.Now().Add(5 * time.Millisecond))
		link.settles(t)
	})

	t.Run("life of the key", func(t *testing.T) {
		t.Parallel()
		server, client, cache := start(t)
		var evicted uint64
		alive(t, func() {
			server.Do(t, "SET", Prefix+"k", "v", "PX", milliseconds)
			Fence(t, client)
			evicted = client.Stats().Local.Invalidations.Tracking.Evicted
		}, inL1(t, client, cache))
		if pushed := client.Stats().Local.Invalidations.Tracking.Evicted - evicted; pushed != 0 {
			t.Errorf("%d pushes: the test proves nothing", pushed)
		}
		gone(t, cache, "k")
	})

	t.Run("EXPIRE", func(t *testing.T) {
		t.Parallel()
		server, client, cache := start(t)
		alive(t, func() {
			server.Do(t, "SET", Prefix+"k", "v")
			Fence(t, client)
			Warm(t, cache, "k", "v")
			server.Do(t, "PEXPIRE", Prefix+"k", milliseconds)
		}, inL1(t, client, cache))
		gone(t, cache, "k")
	})

	t.Run("PERSIST", func(t *testing.T) {
		t.Parallel()
		server, client, cache := start(t)
		server.Do(t, "SET", Prefix+"k", "v", "PX", "60000")
		Fence(t, client)
		Warm(t, cache, "k", "v")
		server.Do(t, "PERSIST", Prefix+"k")
		Fence(t, client)
		Warm(t, cache, "k", "v")
		if ttl := cache.Explain(t.Context(), "k").Remote.TTL; ttl >= 0 {
			t.Errorf("Redis reports a life of %v after PERSIST", ttl)
		}
	})

	t.Run("GetMany", func(t *testing.T) {
		t.Parallel()
		server, client, cache := start(t)
		server.Do(t, "SET", Prefix+"other", "v")
		alive(t, func() { server.Do(t, "SET", Prefix+"k", "v", "PX", milliseconds) }, func() bool {
			Fence(t, client)
			items, err := cache.GetMany(t.Context(), []string{"k", "other"})
			Check(t, err)
			return len(items) == 2 && InLocal(cache, "k")
		})
		gone(t, cache, "k")
		Want(t, cache, "other", "v")
	})

	RunVirtual(t, "LocalTTL is shorter", func(t *testing.T) {
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		cache := NewCache(t, client, nearcache.Config[string]{Name: "short", Prefix: Prefix + "s:", Codec: nearcache.String(), LocalTTL: life})
		server.Do(t, "SET", Prefix+"s:k", "v")
		Fence(t, client)
		Warm(t, cache, "k", "v")
		time.Sleep(life)
		if InLocal(cache, "k") {
			t.Error("L1 still serves after LocalTTL")
		}
	})
}

func TestFact05NullPushAndDatabases(t *testing.T) {
	t.Parallel()
	inDatabase := func(t *testing.T, server *redistest.Server, database int, command ...string) {
		t.Helper()
		quoted := make([]string, len(command))
		for i, word := range command {
			quoted[i] = "'" + word + "'"
		}
		server.Do(t, "EVAL", fmt.Sprintf("redis.call('SELECT', %d) redis.call(%s)", database, strings.Join(quoted, ", ")), "0")
	}

	t.Run("on the wire", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		link := dialLink(t, server, Prefix)
		for _, command := range []string{"FLUSHALL", "FLUSHDB"} {
			server.Do(t, command)
			if keys := link.invalidated(t); len(keys) != 0 {
				t.Errorf("%s was pushed as %q", command, keys)
			}
		}
		inDatabase(t, server, 7, "FLUSHDB")
		if keys := link.invalidated(t); len(keys) != 0 {
			t.Errorf("FLUSHDB of another database was pushed as %q", keys)
		}
		inDatabase(t, server, 7, "SET", Prefix+"k", "v")
		if keys := link.invalidated(t); !slices.Equal(keys, []string{Prefix + "k"}) {
			t.Errorf("a write in another database was pushed as %q", keys)
		}
		server.Do(t, "DEBUG", "RELOAD")
		if keys := link.invalidated(t); len(keys) != 0 {
			t.Errorf("DEBUG RELOAD was pushed as %q", keys)
		}
	})

	t.Run("on a node", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		options := OptionsFor(server)
		options.Redis.SelectDB = 3
		options.MaxStaleness = Endless
		client := Open(t, options)
		cache := StringCache(t, client, nil)
		Check(t, cache.Set(t.Context(), "k", "three"))
		Fence(t, client)
		Warm(t, cache, "k", "three")
		server.Do(t, "SET", Prefix+"k", "zero") // database 0
		Fence(t, client)
		if InLocal(cache, "k") {
			t.Error("a write to the same key of another database, which looks the same, did not evict")
		}
		Warm(t, cache, "k", "three")
		inDatabase(t, server, 7, "FLUSHDB")
		Fence(t, client)
		if InLocal(cache, "k") {
			t.Error("FLUSHDB of another database, which looks the same, did not evict")
		}
		Want(t, cache, "k", "three")
		inDatabase(t, server, 3, "SET", Prefix+"k", "new")
		Fence(t, client)
		Want(t, cache, "k", "new")
	})
}

func TestFact06RoleIsPolled(t *testing.T) {
	t.Parallel()

	t.Run("nothing is pushed", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		link := dialLink(t, server, Prefix)
		Demote(t, server)
		link.settles(t)
		server.Do(t, "REPLICAOF", "NO", "ONE")
		link.settles(t)
	})

	t.Run("REPLICAOF by hand", func(t *testing.T) {
		t.Parallel()
		primary := redistest.Start(t, redistest.Config{})
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
		epoch := n.Client.Stats().Link.Epoch
		Demote(t, n.Server)
		AwaitDown(t, n.Client)
		if InLocal(n.Cache, "k") {
			t.Error("L1 serves what a demoted server announced")
		}
		Eventually(t, "the reason is that the server is not a primary", func() bool { return strings.Contains(n.Client.Health().Reason, "primary") })
		n.Server.Do(t, "REPLICAOF", "NO", "ONE")
		n.Recover(t, "old")
		if got := n.Client.Stats().Link.Epoch; got <= epoch {
			t.Errorf("the epoch is %d after %d", got, epoch)
		}

		// And with one that can: its data set takes the place of this one's.
		primary.Do(t, "SET", Prefix+"k", "of the primary")
		n.Server.Do(t, "REPLICAOF", "127.0.0.1", strconv.Itoa(primary.Port()))
		Eventually(t, "the data set is replaced", func() bool {
			value, _ := Stored(t, n.Server, Prefix+"k")
			return value == "of the primary"
		})
		AwaitDown(t, n.Client)
		n.Server.Do(t, "REPLICAOF", "NO", "ONE")
		AwaitReady(t, n.Client)
		Warm(t, n.Cache, "k", "of the primary") // unlike Want, it outlasts the refusal of a dial that still met the replica
	})

	t.Run("replica from the start", func(t *testing.T) {
		t.Parallel()
		replica := redistest.StartReplica(t, redistest.Start(t, redistest.Config{}), redistest.Config{})
		_, err := nearcache.Open(t.Context(), OptionsFor(replica))
		Mentions(t, err, "primary")
	})
}

func TestFact07InfoCountsEvictions(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	evicted := func() string { return redistest.InfoField(Text(t, server, "INFO", "stats"), "evicted_keys") }
	server.Do(t, "MSET", Prefix+"deleted", "v", Prefix+"evicted", "v")
	server.Do(t, "DEL", Prefix+"deleted")
	if n := evicted(); n != "0" {
		t.Errorf("evicted_keys is %q after a deletion", n)
	}
	server.Do(t, "CONFIG", "SET", "maxmemory-policy", "allkeys-random")
	server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	Eventually(t, "the eviction is counted", func() bool { return evicted() == "1" })
}

func TestFact08LinkIsOfClassNormal(t *testing.T) {
	t.Parallel()

	t.Run("nothing subscribes on it", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		Open(t, OptionsFor(server))
		link := LinkFields(t, server)
		if strings.Contains(link["flags"], "P") || link["sub"] != "0" || link["psub"] != "0" {
			t.Errorf("the link is of class pubsub: %v", link)
		}
		if link["resp"] != "" && link["resp"] != "3" {
			t.Errorf("the link speaks RESP%s", link["resp"])
		}
	})

	t.Run("past the output limit it is closed", func(t *testing.T) {
		t.Parallel()
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
		n.Server.Do(t, "CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0")
		id, epoch := LinkOf(t, n.Server), n.Client.Stats().Link.Epoch
		n.Proxy.Hold(LinkReplies)
		n.Server.Do(t, "EVAL", `
			local long = string.rep('x', 20000)
			for i = 1, 1500 do redis.call('SET', KEYS[1] .. long .. i, '') end
			redis.call('SET', KEYS[1] .. 'k', 'new')`, "1", Prefix)
		Eventually(t, "the server has closed the link", func() bool {
			return !strings.Contains(Text(t, n.Server, "CLIENT", "LIST"), "id="+id+" ")
		})
		n.Proxy.Release(LinkReplies)
		Eventually(t, "a new link is live", func() bool { return n.Client.Health().Ready && n.Client.Stats().Link.Epoch > epoch })
		Want(t, n.Cache, "k", "new")
	})
}

func TestFact09TrackingNeedsRESP3(t *testing.T) {
	t.Parallel()

	t.Run("on the wire", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		w := dialWire(t, server)
		w.send(t, "CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", Prefix)
		if reply := w.receive(t); reply != "OK" {
			t.Fatalf("CLIENT TRACKING in RESP2: %v", reply)
		}
		server.Do(t, "SET", Prefix+"k", "v")
		w.settles(t)
	})

	refused := func(t *testing.T, options nearcache.Options, words ...string) {
		t.Helper()
		client, err := nearcache.Open(t.Context(), options)
		if err == nil {
			CloseNode(t, client)
			t.Fatal("Open succeeded")
		}
		if !errors.Is(err, nearcache.ErrNoTracking) {
			t.Errorf("not ErrNoTracking: %v", err)
		}
		Mentions(t, err, words...)
	}

	t.Run("AlwaysRESP2", func(t *testing.T) {
		t.Parallel()
		options := OptionsFor(redistest.Start(t, redistest.Config{}))
		options.Redis.AlwaysRESP2 = true
		refused(t, options, "RESP3", "AlwaysRESP2")
	})

	t.Run("server without HELLO", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{Settings: []string{`rename-command HELLO ""`}})
		refused(t, OptionsFor(server), "RESP3")
	})

	t.Run("server without CLIENT TRACKING", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		proxy := StartProxy(t, server)
		proxy.SetIntercept(func(args []string) ([]string, bool) {
			if (Request{Args: args}).Is("CLIENT", "TRACKING") {
				return []string{"CLIENT", "UNHEARDOF"}, true
			}
			return args, true
		})
		refused(t, OptionsFor(proxy), "CLIENT TRACKING")
	})

	// A proxy that takes the command and never pushes shows only when something was written.
	t.Run("proxy that lies", func(t *testing.T) {
		t.Parallel()
		for _, candid := range []bool{false, true} {
			server := redistest.Start(t, redistest.Config{})
			proxy := StartProxy(t, server)
			proxy.SetIntercept(func(args []string) ([]string, bool) {
				switch r := (Request{Args: args}); {
				case r.Is("CLIENT", "TRACKING"):
					return []string{"CLIENT", "SETNAME", "x"}, true
				case r.Is("CLIENT", "TRACKINGINFO") && !candid:
					return []string{"CLIENT", "UNHEARDOF"}, true
				}
				return args, true
			})
			refused(t, OptionsFor(proxy))
		}
	})
}

func TestFact10PrefixesAreSentOnce(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	options := OptionsFor(proxy)
	options.Prefixes = []string{"a:", "b:", "c:"}
	client := Open(t, options)
	perPrefix := func(words []string) int {
		n := 0
		for _, word := range words {
			if strings.EqualFold(word, "PREFIX") {
				n++
			}
		}
		return n
	}
	links := func() (onLinks []Request) {
		return proxy.Requests(func(r Request) bool { return r.Is("CLIENT", "TRACKING", "ON") && perPrefix(r.Args) == 3 })
	}
	all := func() []Request {
		return proxy.Requests(func(r Request) bool { return r.Link && r.Is("CLIENT", "TRACKING") })
	}
	if len(links()) != 1 {
		t.Fatalf("the prefixes went out in %d commands", len(links()))
	}
	before := len(all())
	Fence(t, client)
	proxy.Cut(IsLink)
	Eventually(t, "a new link", func() bool { return client.Health().Ready && client.Stats().Link.Reconnects == 1 })
	if n := len(all()) - before; n != 1 || len(links()) != 2 {
		t.Errorf("a new link took %d commands CLIENT TRACKING", n)
	}
	for _, p := range options.Prefixes {
		cache := NewCache(t, client, nearcache.Config[string]{Name: p, Prefix: p, Codec: nearcache.String()})
		server.Do(t, "SET", p+"k", "old")
		Fence(t, client)
		Warm(t, cache, "k", "old")
		server.Do(t, "SET", p+"k", "new")
		Fence(t, client)
		Want(t, cache, "k", "new")
	}
}

// NOLOOP would save the push of a node's own writes, and lose with it another writer's push in the same turn.
func TestFact11NoLoopIsNotUsed(t *testing.T) {
	t.Parallel()
	n := StartNetwork(t, func(o *nearcache.Options) {
		o.MaxStaleness = Endless
		OneConnection(o) // a frozen server accepts no new one
	})
	for _, r := range n.Proxy.Requests(func(r Request) bool { return r.Is("CLIENT", "TRACKING") }) {
		if slices.ContainsFunc(r.Args, func(arg string) bool { return strings.EqualFold(arg, "NOLOOP") }) {
			t.Errorf("%q", r.Args)
		}
	}

	outside := n.Server.Client(t)
	for i := range 10 {
		theirs := fmt.Sprintf("theirs %d", i)
		// What comes in while the server is frozen is carried out in one turn.
		Check(t, n.Server.Pause())
		done := make(chan error, 2)
		go func() { done <- n.Cache.Set(t.Context(), "k", "mine") }()
		go func() {
			done <- outside.Do(t.Context(), outside.B().Set().Key(Prefix+"k").Value(theirs).Build()).Error()
		}()
		Eventually(t, "the write is on its way", func() bool { return n.Proxy.Count("SET", Prefix+"k") > i })
		Check(t, n.Server.Resume())
		for range 2 {
			Check(t, Receive(t, "the writes are answered", done))
		}
		Fence(t, n.Client)
		last, _ := Stored(t, n.Server, Prefix+"k")
		Want(t, n.Cache, "k", last)
		Warm(t, n.Cache, "k", last)
	}
}

// The push of a write may come long after the writer was told that it is done, also to the node that wrote.
func TestFact12AcknowledgementBeforePush(t *testing.T) {
	t.Parallel()
	n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
	for i := range 10 {
		value := strconv.Itoa(i)
		n.Proxy.Hold(LinkReplies)
		Check(t, n.Cache.Set(t.Context(), "k", value)) // acknowledged
		for range 3 {
			Want(t, n.Cache, "k", value) // and before its push read, and filled
		}
		n.Proxy.Release(LinkReplies)
		Fence(t, n.Client) // the push: what was filled is evicted by it, for it may be another writer's
		Want(t, n.Cache, "k", value)
	}
	Warm(t, n.Cache, "k", "9") // nothing comes after the node's own push
}

func TestFact13Rights(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Users: []string{
		"none on >secret ~* &* +@all -client", // Redis 6.2 cannot take away a part of it
		"narrow on >secret ~" + Prefix + "* resetchannels -@all +client|tracking +role +get +set +del +pttl +mget +evalsha +eval +type",
		"reader on >secret ~" + Prefix + "* -@all +client|tracking +role +get +pttl +mget +type",
		"elsewhere on >secret ~elsewhere:* resetchannels -@all +client|tracking +ping",
	}})
	optionsOf := func(user string) nearcache.Options {
		options := OptionsFor(server)
		options.Redis.Username, options.Redis.Password = user, "secret"
		return options
	}

	t.Run("missing", func(t *testing.T) {
		_, err := nearcache.Open(t.Context(), optionsOf("none"))
		if !errors.Is(err, nearcache.ErrNoTracking) {
			t.Errorf("not ErrNoTracking: %v", err)
		}
		Mentions(t, err, "CLIENT TRACKING", "+client|tracking")
	})

	t.Run("all that is needed", func(t *testing.T) {
		client := Open(t, optionsOf("narrow"))
		cache := StringCache(t, client, func(context.Context, string) (string, error) { return "loaded", nil })
		Want(t, cache, "k", "loaded")
		Check(t, cache.Set(t.Context(), "k", "set"))
		Warm(t, cache, "k", "set")
		Check(t, cache.Delete(t.Context(), "k"))
		if items, err := cache.GetMany(t.Context(), []string{"k", "l"}); err != nil || len(items) != 2 {
			t.Errorf("GetMany: %q, %v", items, err)
		}
	})

	t.Run("a reader", func(t *testing.T) {
		client := Open(t, optionsOf("reader"))
		cache := StringCache(t, client, func(context.Context, string) (string, error) { return "loaded", nil })
		server.Do(t, "SET", Prefix+"r", "v")
		Fence(t, client)
		Warm(t, cache, "r", "v")
		Want(t, cache, "absent", "loaded") // and stored nowhere
		Mentions(t, cache.Set(t.Context(), "r", "v"), "NOPERM")
		CloseForbidden(t, client)
	})

	t.Run("no right to a key is checked", func(t *testing.T) {
		w := dialWire(t, server)
		w.send(t, "HELLO", "3", "AUTH", "elsewhere", "secret")
		w.receive(t)
		w.send(t, "CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", Prefix+"seen") // the probes of the other clients expire meanwhile
		if reply := w.receive(t); reply != "OK" {
			t.Fatalf("CLIENT TRACKING: %v", reply)
		}
		server.Do(t, "SET", Prefix+"seen", "v")
		if keys := w.invalidated(t); !slices.Equal(keys, []string{Prefix + "seen"}) {
			t.Errorf("pushed: %q", keys)
		}
	})
}

// Nodes tell Redis what L1 answers for by TOUCH. If that were announced, each node would empty the others' L1.
func TestFactTouchIsNotAnnounced(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Settings: []string{"maxmemory 100mb", "maxmemory-policy allkeys-lru"}})
	link := dialLink(t, server, Prefix)
	server.Do(t, "MSET", Prefix+"a", "v", Prefix+"b", "v")
	link.invalidated(t)
	if touched, err := server.Command(t.Context(), "TOUCH", Prefix+"a", Prefix+"b", Prefix+"absent").AsInt64(); err != nil || touched != 2 {
		t.Errorf("TOUCH: %d, %v", touched, err)
	}
	server.Do(t, "SET", Prefix+"c", "v")
	if keys := link.invalidated(t); !slices.Equal(keys, []string{Prefix + "c"}) {
		t.Errorf("announced after TOUCH: %q", keys)
	}
	link.settles(t)
}

func TestFact17PushInsideTheReplyToMGET(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "DEBUG", "SET-ACTIVE-EXPIRE", "0")
	link := dialWire(t, server)
	for _, command := range [][]string{{"HELLO", "3"}, {"CLIENT", "TRACKING", "ON"}} {
		link.send(t, command...)
		link.receive(t)
	}
	// The script registers the key after its write, and no key expires while a script runs.
	link.send(t, "EVAL", "redis.call('SET', KEYS[1], 'v', 'PX', 1) return redis.call('EXISTS', KEYS[1])", "1", Prefix+"k")
	link.receive(t)
	AwaitPast(time.Now().Add(2 * time.Millisecond))
	link.send(t, "MGET", Prefix+"k")
	for {
		if values, isReply := link.receive(t).([]any); isReply {
			if _, inside := values[0].(push); inside == server.Version().AtLeast(7, 0) {
				t.Errorf("%v replies %v", server.Version(), values)
			}
			return
		}
	}
}
