package client_test

// These tests cover clients without Options.Prefixes, whose caches and mirrors add their own prefixes.

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/source"
)

// unlisted returns the options of a node without Options.Prefixes.
func unlisted(server Redis) nearcache.Options {
	options := OptionsFor(server)
	options.Prefixes = nil
	return options
}

// openUnlisted opens a node without Options.Prefixes on an in-memory server. change may be nil.
func openUnlisted(t *testing.T, change func(*nearcache.Options)) (*nearcache.Client, *Memory, *Logs) {
	t.Helper()
	server, logs := StartMemory(t), new(Logs)
	options := unlisted(server)
	options.Logger = logs.Logger()
	if change != nil {
		change(&options)
	}
	return Open(t, options), server, logs
}

// cacheAt makes a cache of strings whose name is its prefix.
func cacheAt(t *testing.T, client *nearcache.Client, prefix string) *nearcache.Cache[string] {
	t.Helper()
	return NewCache(t, client, nearcache.Config[string]{Name: prefix, Prefix: prefix, Codec: nearcache.String()})
}

func mirrorAt(ctx context.Context, client *nearcache.Client, prefix string) (*mirror.Mirror[string], error) {
	return mirror.New(ctx, client, mirror.Config[string]{Name: prefix, Prefix: prefix, Codec: nearcache.String()})
}

// wantCoherent checks that L1 holds a key of a cache from cacheAt, and that another program's write evicts it.
func wantCoherent(t *testing.T, server Redis, cache *nearcache.Cache[string]) {
	t.Helper()
	server.Do(t, "SET", cache.Name()+"k", "old")
	Want(t, cache, "k", "old", nearcache.Fresh())
	Warm(t, cache, "k", "old")
	server.Do(t, "SET", cache.Name()+"k", "new")
	Want(t, cache, "k", "new", nearcache.Fresh())
}

func wantReconnects(t *testing.T, client *nearcache.Client, want uint64) {
	t.Helper()
	if got := client.Stats().Link.Reconnects; got != want {
		t.Errorf("%d reconnects, want %d", got, want)
	}
}

// watchTracking returns a function that reports whether a later CLIENT TRACKING has a prefix of a key.
func watchTracking(server *Memory) (isTracked func(key string) bool) {
	var mu sync.Mutex
	var prefixes []string
	server.Observe(func(command []string) {
		mu.Lock()
		defer mu.Unlock()
		for i := 1; i < len(command); i++ {
			if command[i-1] == "PREFIX" {
				prefixes = append(prefixes, command[i])
			}
		}
	})
	return func(key string) bool {
		mu.Lock()
		defer mu.Unlock()
		return lists.UnderOneOf(key, prefixes)
	}
}

func TestNewCacheKeepsTheConnectionAndL1(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*nearcache.Options){"BCAST": nil, "per key": TrackKeys} {
		RunVirtual(t, name, func(t *testing.T) {
			client, server, logs := openUnlisted(t, change)
			isTracked := watchTracking(server)
			users := cacheAt(t, client, "app:user:")
			wantCoherent(t, server, users)
			Warm(t, users, "k", "new")
			wantCoherent(t, server, cacheAt(t, client, "app:order:"))
			if !InLocal(users, "k") {
				t.Error("a later cache has emptied L1")
			}
			if isTracked("app:queue:1") {
				t.Error("Redis pushes a key of no cache")
			}
			wantReconnects(t, client, 0)
			wantWarnings(t, logs)
		})
	}
}

// A real server adds the prefixes of a second CLIENT TRACKING, and refuses overlapping ones.
func TestOwnPrefixesOnARealServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, unlisted(server))
	var caches []*nearcache.Cache[string]
	for _, step := range []struct {
		prefix     string
		reconnects uint64
	}{{"user:admin:", 0}, {"order:", 0}, {"user:", 1}, {"user:guest:", 1}, {"n", 2}, {"cart:", 2}} {
		caches = append(caches, cacheAt(t, client, step.prefix))
		Check(t, client.Fence(t.Context()))
		for _, cache := range caches {
			wantCoherent(t, server, cache)
		}
		wantReconnects(t, client, step.reconnects)
	}
}

// A connection whose handshake has begun before New gets no offer, and must not become live with the old prefixes.
func TestNewAtEachMomentOfAReconnect(t *testing.T) {
	t.Parallel()
	const latency = time.Millisecond
	for after := time.Duration(0); after < 12*latency; after += latency / 2 {
		RunVirtual(t, after.String(), func(t *testing.T) {
			client, server, _ := openUnlisted(t, nil)
			users := cacheAt(t, client, "user:")
			time.Sleep(time.Minute) // a connection that has lasted is reopened without a backoff
			server.SetLatency(latency)
			server.Cut(memory.Links)
			time.Sleep(after)
			orders := cacheAt(t, client, "order:")
			AwaitReady(t, client)
			wantCoherent(t, server, orders)
			wantCoherent(t, server, users)
		})
	}
}

// The connection breaks while it adds the prefix.
func TestReconnectAtEachMomentOfNew(t *testing.T) {
	t.Parallel()
	const latency = time.Millisecond
	for after := time.Duration(0); after < 8*latency; after += latency / 2 {
		RunVirtual(t, after.String(), func(t *testing.T) {
			client, server, _ := openUnlisted(t, nil)
			server.SetLatency(latency)
			time.AfterFunc(after, func() { server.Cut(memory.Links) })
			users := cacheAt(t, client, "user:")
			Eventually(t, "there is a new link", func() bool { return client.Stats().Link.Reconnects > 0 })
			AwaitReady(t, client)
			wantCoherent(t, server, users)
		})
	}
}

// The first read of a new cache must not overtake the command that adds its prefix.
func TestFirstReadOfANewCacheIsTracked(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openUnlisted(t, nil)
		server.Do(t, "SET", "user:k", "old")
		server.DelayLinks(20 * time.Millisecond)
		users := cacheAt(t, client, "user:")
		Want(t, users, "k", "old")
		server.Do(t, "SET", "user:k", "new")
		Want(t, users, "k", "new", nearcache.Fresh())
	})
}

func TestCoveringPrefixCostsOneQuietReconnect(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, logs := openUnlisted(t, nil)
		admins := cacheAt(t, client, "user:admin:")
		users := cacheAt(t, client, "user:")
		Check(t, client.Fence(t.Context()))
		wantCoherent(t, server, users)
		wantCoherent(t, server, admins)
		wantReconnects(t, client, 1)
		wantWarnings(t, logs, "cache prefixes overlap")
	})
}

func TestSimultaneousCaches(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openUnlisted(t, nil)
		caches := make([]*nearcache.Cache[string], 8)
		var making sync.WaitGroup
		for i := range caches {
			making.Go(func() { caches[i] = cacheAt(t, client, fmt.Sprintf("app:%d:", i)) })
		}
		making.Wait()
		for _, cache := range caches {
			wantCoherent(t, server, cache)
		}
		wantReconnects(t, client, 0)
	})
}

func TestTaggedCacheAndMirrorTrackTheirPrefixes(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openUnlisted(t, nil)
		var loads atomic.Int64
		load := func(context.Context, string) (string, error) { return fmt.Sprint(loads.Add(1)), nil }
		config := nearcache.Config[string]{Prefix: "page:", Load: load}
		pages, theirs := newTagged(t, client, config), newTagged(t, Open(t, unlisted(server)), config)
		first, err := pages.Get(t.Context(), "7/1")
		Check(t, err)
		Fence(t, client)
		WantTagged(t, pages, "7/1", first)
		Check(t, theirs.InvalidateTag(t.Context(), Tenants("7/1")...))
		if got, err := pages.Get(t.Context(), "7/1", nearcache.Fresh()); err != nil || got == first {
			t.Errorf("after its tag was invalidated, the page is %q, %v", got, err)
		}

		flags, err := mirrorAt(t.Context(), client, "flag:")
		Check(t, err)
		server.Do(t, "SET", "flag:dark", "on")
		if got, err := flags.Get(t.Context(), "dark", nearcache.Fresh()); got != "on" {
			t.Errorf("the flag is %q, %v", got, err)
		}
	})
}

// The context ends the wait of mirror.New, and the other caches keep their connection.
func TestMirrorObeysItsContextWhileItAddsItsPrefix(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openUnlisted(t, nil)
		server.Freeze(memory.Links)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		began := time.Now()
		_, err := mirrorAt(ctx, client, "flag:")
		if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took != time.Millisecond {
			t.Errorf("after %v: %v", took, err)
		}
		server.Freeze(memory.None)
		wantCoherent(t, server, cacheAt(t, client, "flag:"))
		wantReconnects(t, client, 0)
	})
}

func TestCacheMadeBeforeRedisStarts(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Refuse(memory.All)
		options := unlisted(server)
		options.StartWithoutRedis = true
		client := Open(t, options)
		users := cacheAt(t, client, "user:")
		server.Refuse(memory.None)
		AwaitReady(t, client)
		wantCoherent(t, server, users)
	})
}

// Only the first call waits. Its failure is an outage, and no planned reconnect.
func TestNewWhileRedisHangs(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openUnlisted(t, func(o *nearcache.Options) { o.OnDisconnect = nearcache.FailReads })
		cacheAt(t, client, "user:")
		server.Freeze(memory.All)
		began := time.Now()
		var last *nearcache.Cache[string]
		for i := range 20 {
			last = cacheAt(t, client, fmt.Sprintf("app:%d:", i))
		}
		if took := time.Since(began); took > nearcache.DefaultRemoteTimeout {
			t.Errorf("the calls took %v", took)
		}
		if _, err := last.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrDisconnected) || client.Health().Serving {
			t.Errorf("a read returns %v, and the health is %+v", err, client.Health())
		}
		server.Freeze(memory.None)
		AwaitReady(t, client)
		wantCoherent(t, server, last)
	})
}

func TestCloseEndsTheWaitOfNew(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openUnlisted(t, func(o *nearcache.Options) { o.RemoteTimeout = time.Minute })
		cacheAt(t, client, "user:admin:")
		server.Refuse(memory.Links)
		made := make(chan error)
		go func() {
			_, err := nearcache.New(client, nearcache.Config[string]{Prefix: "user:", TTL: nearcache.DefaultTTL})
			made <- err
		}()
		time.Sleep(time.Second)
		began := time.Now()
		CloseNode(t, client)
		if err := <-made; !errors.Is(err, nearcache.ErrClosed) || time.Since(began) > time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestManyPrefixesAreMerged(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		prefixOf      func(i int) string
		separate      int // how many of them stay separate
		pushesForeign bool
	}{
		"into their beginning": {func(i int) string { return fmt.Sprintf("tenant:%d:", i) }, 32, false},
		// The test prefix and "user:" count too.
		"into all keys": {func(i int) string { return fmt.Sprintf("%x:", sha256.Sum256(fmt.Append(nil, i))) }, 126, true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			client, server, logs := openUnlisted(t, nil)
			isTracked := watchTracking(server)
			users := cacheAt(t, client, "user:")
			for i := range c.separate {
				Check(t, cacheAt(t, client, c.prefixOf(i)).Close(t.Context()))
			}
			wantReconnects(t, client, 0)
			wantWarnings(t, logs)
			for i := range 40 {
				wantCoherent(t, server, cacheAt(t, client, c.prefixOf(c.separate+i)))
			}
			wantCoherent(t, server, users)
			wantReconnects(t, client, 1)
			wantWarnings(t, logs, "too many prefixes")
			if got := isTracked("queue:1"); got != c.pushesForeign {
				t.Errorf("Redis pushes a key of no cache: %v", got)
			}
			Mentions(t, client.Invalidate(t.Context(), "42"), "has no prefix")
		})
	}
}

func TestPerKeyTrackingHasNoPrefixesToMerge(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, logs := openUnlisted(t, TrackKeys)
		for i := range 40 {
			wantCoherent(t, server, cacheAt(t, client, fmt.Sprintf("tenant:%d:", i)))
		}
		wantReconnects(t, client, 0)
		wantWarnings(t, logs)
	})
}

func TestNewSendsNothingWithAList(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openUnlisted(t, func(o *nearcache.Options) { o.Prefixes = []string{"tenant:"} })
		isTracked := watchTracking(server)
		began := time.Now()
		for i := range 40 {
			cacheAt(t, client, fmt.Sprintf("tenant:%d:", i))
		}
		if took := time.Since(began); took > 0 || isTracked("tenant:0:") {
			t.Errorf("New took %v, and has changed the tracking: %v", took, isTracked("tenant:0:"))
		}
	})
}

func TestInvalidateWithoutAList(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, logs := openUnlisted(t, nil)
		wantInvalid := func(key string) {
			t.Helper()
			if err := client.Invalidate(t.Context(), key); !errors.Is(err, nearcache.ErrInvalidKey) {
				t.Errorf("%q: %v", key, err)
			}
		}
		Check(t, client.Invalidate(t.Context(), "order:42")) // a job without caches
		Check(t, client.InvalidatePrefix(t.Context(), "order:"))
		wantInvalid("42")

		cacheAt(t, client, "user-")
		Check(t, cacheAt(t, client, "tenant:7:").Close(t.Context()))
		_, err := mirrorAt(t.Context(), client, "flag-")
		Check(t, err)
		Check(t, client.Invalidate(t.Context(), "user-42", "flag-dark", "tenant:7:1"))
		for _, prefix := range []string{"tenant:", "tenant:7:1", "flag"} {
			Check(t, client.InvalidatePrefix(t.Context(), prefix))
		}
		wantInvalid("42")
		wantWarnings(t, logs)

		server.Do(t, "SET", "order:42", "another service's")
		Check(t, client.Invalidate(t.Context(), "order:42"))
		if value, ok := Stored(t, server, "order:42"); ok {
			t.Errorf("Redis holds %q", value)
		}
		wantWarnings(t, logs, "a key of Client.Invalidate")
	})
}

func TestFeaturesThatNeedTheListNameIt(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openUnlisted(t, nil)
		cacheAt(t, client, "user:")
		_, err := client.Rueidis()
		Mentions(t, err, "Options.Prefixes", "drop-in", "AllKeys")
		_, err = nearcache.NewRueidis(unlisted(server).Redis)
		Mentions(t, err, "Options.Prefixes", "drop-in", "AllKeys")
		Mentions(t, client.SetUntracked("user:"), "Options.Prefixes", "SetUntracked")
		_, err = source.Start(struct{ source.Outbox }{}, client, source.Options{})
		Mentions(t, err, "Options.Prefixes", "relay")
	})
}

// To skip the test write would hide a proxy that pushes nothing.
func TestACLWithKeyPatternsNeedsTheList(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "ACL", "SETUSER", "app", "on", ">secret", "+@all", "~user:*")
	options := unlisted(server)
	options.Redis.Username, options.Redis.Password = "app", "secret"
	_, err := nearcache.Open(t.Context(), options)
	Mentions(t, err, "Options.Prefixes", "NOPERM")
	if strings.Contains(err.Error(), "grant") {
		t.Errorf("the error has a second remedy: %v", err)
	}

	options.Prefixes = []string{"user:"}
	wantCoherent(t, server, cacheAt(t, Open(t, options), "user:"))
}
