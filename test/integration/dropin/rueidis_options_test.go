package dropin_test

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// newRueidis returns a drop-in client that is closed with the test, and its node, if it has one.
func newRueidis(t *testing.T, options nearcache.Options) (*nearcache.Client, rueidis.Client) {
	t.Helper()
	client, err := nearcache.NewRueidisWithOptions(options)
	Check(t, err)
	t.Cleanup(client.Close)
	node, _ := nearcache.FromRueidis(client)
	return node, client
}

func TestDisableCacheAffectsOnlyNewRueidis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Do(t, "SET", retriedKey, "v")
		var logs Logs
		options := OptionsFor(server)
		options.Redis.DisableCache, options.Logger = true, logs.Logger()
		_, ofOpen := Wrapped(t, options)
		warmGet(t, ofOpen, retriedKey, "v")

		node, client := newRueidis(t, options)
		wantUncached(t, client)
		if n := strings.Count(logs.String(), "DisableCache is set"); n != 1 {
			t.Errorf("%d warnings in:\n%s", n, &logs)
		}
		typed := NewCache(t, node, nearcache.Config[string]{Name: "typed", Prefix: Prefix, Codec: nearcache.String()})
		Want(t, typed, "k", "v")
		Want(t, typed, "k", "v")
		if hits := node.Stats().Caches["typed"].LocalHits; hits != 1 {
			t.Errorf("the typed cache had %d hits", hits)
		}
		Check(t, client.Do(t.Context(), client.B().Set().Key(retriedKey).Value("new").Build()).Error())
		Want(t, typed, "k", "new")
		if strings.Contains(logs.String(), "prefixes overlap") {
			t.Errorf("a typed cache beside a drop-in client is no overlap:\n%s", &logs)
		}
	})
}

func TestDisableCacheStartsWhereRueidisDoes(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "SET", retriedKey, "v")
	server.Do(t, "ACL", "SETUSER", "default", "-client")
	for name, c := range map[string]struct {
		hasNode bool
		change  func(*rueidis.ClientOption)
	}{
		"no tracking": {true, func(*rueidis.ClientOption) {}},
		"RESP2":       {true, func(o *rueidis.ClientOption) { o.AlwaysRESP2 = true }},
		"OPTOUT": {true, func(o *rueidis.ClientOption) {
			o.ClientTrackingOptions, o.OnInvalidations = []string{"OPTOUT"}, func([]rueidis.RedisMessage) {}
		}},
		"SendToReplicas": {false, func(o *rueidis.ClientOption) {
			o.Standalone.ReplicaAddress = []string{server.Addr()}
			o.SendToReplicas = func(command rueidis.Completed) bool { return command.IsReadOnly() }
		}},
	} {
		t.Run(name, func(t *testing.T) {
			options := OptionsFor(server)
			options.Redis.DisableCache, options.Logger = true, slog.New(slog.DiscardHandler)
			c.change(&options.Redis)
			node, client := newRueidis(t, options)
			wantUncached(t, client)
			if hasNode := node != nil; hasNode != c.hasNode {
				t.Errorf("FromRueidis: %t", hasNode)
			}
		})
	}
}

func TestDisableCacheBehindAProxyThatHangsUp(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Do(t, "SET", retriedKey, "v")
		proxy := StartProxy(t, server)
		proxy.SetIntercept(NoTracking)
		options := OptionsFor(proxy)
		options.Redis.DisableCache, options.Logger = true, slog.New(slog.DiscardHandler)
		_, client := newRueidis(t, options)
		wantUncached(t, client)
	})
}

func TestCacheSizeEachConnLimitsL1(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		size           int
		maxBytes, want int64
		warns          bool
	}{
		"unset":         {want: nearcache.DefaultMaxBytes},
		"tiny":          {size: 1, want: 1 << 20, warns: true},
		"small":         {size: 4 << 20, want: 4 << 20, warns: true},
		"large":         {size: 128 << 20, want: 128 << 20},
		"with MaxBytes": {size: 4 << 20, maxBytes: 8 << 20, want: 8 << 20},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var logs Logs
			options := OptionsFor(StartMemory(t))
			options.Redis.CacheSizeEachConn, options.MaxBytes, options.Logger = c.size, c.maxBytes, logs.Logger()
			node, _ := newRueidis(t, options)
			got, warned := node.Stats().Local.MaxBytes, strings.Contains(logs.String(), "CacheSizeEachConn")
			if got != c.want || warned != c.warns {
				t.Errorf("L1 has %d bytes; a warning: %t", got, warned)
			}
		})
	}
}

func TestForceSingleClientOutlastsAFailedStart(t *testing.T) {
	t.Parallel()
	for kind, open := range bothClients {
		RunVirtual(t, kind, func(t *testing.T) {
			server := StartMemory(t)
			server.Kill()
			option := OptionsFor(server).Redis
			option.ForceSingleClient, option.DisableRetry = true, true
			start := func() rueidis.Client {
				client, err := open(option)
				if client == nil || err == nil {
					t.Fatalf("got %T and %v, want a client and an error", client, err)
				}
				return client
			}
			start() // never closed: a goroutine of this client would fail the test
			early, late, closed := start(), start(), start()
			defer early.Close()
			defer late.Close()
			closed.Close()
			read := retriedCalls["DoCache"]
			if read(t.Context(), early) == nil {
				t.Error("a read has succeeded without Redis")
			}
			Check(t, server.Restart(t.Context()))
			server.Do(t, "SET", retriedKey, "v")
			Check(t, read(t.Context(), late))
			Eventually(t, "the early client connects", func() bool { return read(t.Context(), early) == nil })
			if read(t.Context(), closed) == nil {
				t.Error("a read has succeeded after Close")
			}
			if kind == "drop-in" {
				node, _ := nearcache.FromRueidis(early)
				AwaitReady(t, node)
				warmGet(t, early, retriedKey, "v")
			}
		})
	}
}

func TestForceSingleClientUsesOneAddress(t *testing.T) {
	t.Parallel()
	withBothClients(t, "the first", func(t *testing.T, server *Memory, open func(rueidis.ClientOption) rueidis.Client) {
		option := OptionsFor(server).Redis
		option.ForceSingleClient, option.InitAddress = true, []string{server.Addr(), StartMemory(t).Addr()}
		Check(t, retriedCalls["DoCache"](t.Context(), open(option)))
	})
}

// The hits of a typed cache show when the reports of the drop-in's hits would have been sent.
func TestClientNoTouchReportsNoHits(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "CONFIG", "SET", "maxmemory", "1gb")
	server.Do(t, "CONFIG", "SET", "maxmemory-policy", "allkeys-lfu")
	server.Do(t, "MSET", retriedKey, "v", Prefix+"typed", "v")
	proxy := StartProxy(t, server)
	proxy.SetIntercept(func(args []string) ([]string, bool) {
		if slices.Contains(args, "NO-TOUCH") { // needs Redis 7.2
			return []string{"PING"}, true
		}
		if args[0] == "TOUCH" && slices.Contains(args, retriedKey) {
			t.Errorf("Redis got %q", args)
		}
		return args, true
	})
	options := OptionsFor(proxy)
	options.Redis.ClientNoTouch = true
	node, client := newRueidis(t, options)
	typed := NewCache(t, node, nearcache.Config[string]{Name: "typed", Prefix: Prefix, Codec: nearcache.String()})
	Eventually(t, "hits are reported", func() bool {
		warmGet(t, client, retriedKey, "v")
		Want(t, typed, "typed", "v")
		return proxy.Count("TOUCH") >= 2
	})
}
