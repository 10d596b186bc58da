package outage_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// sourced is the config of a cache whose source holds one version for all keys.
func sourced(version *atomic.Int64) nearcache.Config[string] {
	return nearcache.Config[string]{Codec: nearcache.String(), TTL: time.Hour, Load: func(_ context.Context, key string) (string, error) {
		return fmt.Sprint(version.Load(), " ", key), nil
	}}
}

// The caller hangs up between the commit and the invalidation.
func TestWritesOutliveTheirCallers(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	var version atomic.Int64
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, sourced(&version))
	tagged, err := nearcache.NewTagged(client, func() nearcache.Config[string] {
		config := sourced(&version)
		config.Name, config.Prefix = "tagged", Prefix+"tagged:"
		return config
	}(), func(string) []string { return []string{"tag"} })
	Check(t, err)
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for name, write := range map[string]func(key string) error{
		"Delete":                  func(key string) error { return cache.Delete(gone, key) },
		"DeleteMany":              func(key string) error { return cache.DeleteMany(gone, []string{key, "other"}) },
		"Invalidate":              func(key string) error { return cache.Invalidate(gone, key) },
		"Client.Invalidate":       func(key string) error { return client.Invalidate(gone, Prefix+key) },
		"Client.InvalidatePrefix": func(string) error { return client.InvalidatePrefix(gone, Prefix) },
		"Set":                     func(key string) error { return cache.Set(gone, key, fmt.Sprint(version.Load(), " ", key)) },
		"SetMany": func(key string) error {
			return cache.SetMany(gone, map[string]string{key: fmt.Sprint(version.Load(), " ", key)})
		},
	} {
		Want(t, cache, name, fmt.Sprint(version.Load(), " ", name))
		now := version.Add(1)
		if err := write(name); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", name, err)
		}
		Eventually(t, name+" goes out", func() bool {
			value, err := cache.Get(t.Context(), name, nearcache.Fresh())
			return err == nil && value == fmt.Sprint(now, " ", name)
		})
	}
	for name, write := range map[string]func(key string) error{
		"Tagged.Delete":     func(key string) error { return tagged.Delete(gone, key) },
		"Tagged.DeleteMany": func(key string) error { return tagged.DeleteMany(gone, []string{key}) },
		"Tagged.Invalidate": func(key string) error { return tagged.Invalidate(gone, key) },
		"Tagged.Set":        func(key string) error { return tagged.Set(gone, key, fmt.Sprint(version.Load(), " ", key)) },
		"InvalidateTag":     func(string) error { return tagged.InvalidateTag(gone, "tag") },
		"InvalidateAll":     func(string) error { return tagged.InvalidateAll(gone) },
		"by its full key":   func(key string) error { return client.Invalidate(gone, Prefix+"tagged:"+key) },
	} {
		WantTagged(t, tagged, name, fmt.Sprint(version.Load(), " ", name))
		now := version.Add(1)
		if err := write(name); err == nil {
			t.Errorf("%s: no error", name)
		}
		Eventually(t, name+" goes out", func() bool {
			value, err := tagged.Get(t.Context(), name, nearcache.Fresh())
			return err == nil && value == fmt.Sprint(now, " ", name)
		})
	}
}

// Redis is out of reach when the source changes. When Redis is back, its old value is not read again: not even by the first reader.
func TestInvalidationsWaitForRedis(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	options := OptionsFor(proxy)
	var version atomic.Int64
	client := Open(t, options)
	config := sourced(&version)
	config.Name, config.Prefix = "plain", Prefix+"plain:"
	cache, err := nearcache.New(client, config)
	Check(t, err)
	config.Name, config.Prefix = "tagged", Prefix+"tagged:"
	tagged, err := nearcache.NewTagged(client, config, func(key string) []string { return []string{key[:1]} })
	Check(t, err)
	keys := []string{"deleted", "many", "set", "invalidated", "by the client"}
	for _, key := range keys {
		Want(t, cache, key, "0 "+key)
		WantTagged(t, tagged, key, "0 "+key)
	}
	proxy.Refuse(true)
	AwaitDown(t, client)
	version.Store(1)
	for _, write := range []func() error{
		func() error { return cache.Delete(t.Context(), "deleted") },
		func() error { return cache.DeleteMany(t.Context(), []string{"many"}) },
		func() error { return cache.Set(t.Context(), "set", "1 set") },
		func() error { return cache.Invalidate(t.Context(), "invalidated") },
		func() error { return client.Invalidate(t.Context(), Prefix+"plain:by the client") },
		func() error { return tagged.Delete(t.Context(), "deleted") },
		func() error { return tagged.DeleteMany(t.Context(), []string{"many"}) },
		func() error { return tagged.Set(t.Context(), "set", "1 set") },
		func() error { return tagged.InvalidateTag(t.Context(), "i") },
		func() error { return client.Invalidate(t.Context(), Prefix+"tagged:by the client") },
	} {
		if err := write(); !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("%v", err)
		}
	}
	proxy.Refuse(false)
	for _, key := range keys {
		for range 3 {
			Want(t, cache, key, "1 "+key)
			WantTagged(t, tagged, key, "1 "+key)
		}
	}
	items, err := cache.GetMany(t.Context(), keys)
	Check(t, err)
	for _, key := range keys {
		if items[key] != "1 "+key {
			t.Errorf("%q is %q", key, items[key])
		}
	}
}

// A right that was taken away may come back. Until then nothing else must be held up, and then every node reads what the source holds.
func TestInvalidationsWaitForRights(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client, other := Open(t, OptionsFor(server)), Open(t, OptionsFor(server))
	source := NewSource(map[string]string{"deleted": "0", "set": "0", "stored": "0"})
	config := nearcache.Config[string]{Name: "test", Prefix: Prefix, Codec: nearcache.String(), Load: source.Load}
	cache, elsewhere := NewCache(t, client, config), NewCache(t, other, config)
	config.Name, config.Prefix = "through", Prefix+"through:"
	config.Store = func(_ context.Context, key, value string) error {
		source.Set(key, value)
		return nil
	}
	through, throughElsewhere := NewCache(t, client, config), NewCache(t, other, config)
	for _, key := range []string{"deleted", "set"} {
		Want(t, elsewhere, key, "0")
	}
	Want(t, throughElsewhere, "stored", "0")

	server.Do(t, "ACL", "SETUSER", "default", "-set", "-del", "-eval", "-evalsha")
	source.Set("deleted", "1")
	source.Set("set", "1")
	for _, write := range []func() error{
		func() error { return cache.Delete(t.Context(), "deleted") },
		func() error { return cache.Set(t.Context(), "set", "1") },
		func() error { return through.Set(t.Context(), "stored", "1") },
	} {
		if err := write(); !errors.Is(err, nearcache.ErrPending) || !strings.Contains(err.Error(), "NOPERM") {
			t.Errorf("without the right to write: %v", err)
		}
	}
	Want(t, cache, "deleted", "1")
	Want(t, cache, "set", "1")
	Want(t, through, "stored", "1")

	server.Do(t, "ACL", "SETUSER", "default", "+set", "+del", "+eval", "+evalsha")
	Eventually(t, "Redis takes the deletions", func() bool { return client.Stats().Undelivered.Keys == 0 })
	Want(t, elsewhere, "deleted", "1", nearcache.Fresh())
	Want(t, elsewhere, "set", "1", nearcache.Fresh())
	Want(t, throughElsewhere, "stored", "1", nearcache.Fresh())
}

// A job that changes many rows during an outage deletes no other key under the prefix.
func TestManyInvalidationsWait(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		var version atomic.Int64
		client := Open(t, OptionsFor(proxy))
		cache := NewCache(t, client, sourced(&version))
		server.Do(t, "SET", Prefix+"42:cart", "kept")
		Want(t, cache, "last", "0 last")
		proxy.Refuse(true)
		AwaitDown(t, client)
		version.Store(1)
		keys := make([]string, 10_001)
		for i := range keys {
			keys[i] = fmt.Sprint(i)
		}
		keys[len(keys)-1] = "last"
		if err := cache.DeleteMany(t.Context(), keys); !errors.Is(err, nearcache.ErrPending) {
			t.Fatal(err)
		}
		proxy.Refuse(false)
		Want(t, cache, "last", "1 last")
		ctx, cancel := context.WithTimeout(t.Context(), Patience)
		defer cancel()
		Check(t, client.Close(ctx)) // all are delivered
		if value, _ := Stored(t, server, Prefix+"42:cart"); value != "kept" {
			t.Errorf("the other program's key holds %q", value)
		}
		if value, there := Stored(t, server, Prefix+"last"); there && !strings.Contains(value, "1 last") {
			t.Errorf("Redis holds %q", value)
		}
	})
}

func TestInvalidatePrefix(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	var version atomic.Int64
	cache := NewCache(t, client, sourced(&version))
	SetAll(t, server, Numbered(Prefix+"r*w", 1500), func(int) string { return "0" })
	server.Do(t, "SET", Prefix+"rows", "other")
	Want(t, cache, "r*w7", "0")
	version.Store(1)
	Check(t, client.InvalidatePrefix(t.Context(), Prefix+"r*w"))
	Want(t, cache, "r*w7", "1 r*w7")
	Want(t, cache, "rows", "other")
	tagged, err := nearcache.NewTagged(client, func() nearcache.Config[string] {
		config := sourced(&version)
		config.Name, config.Prefix = "tagged", Prefix+"tagged:"
		return config
	}(), func(string) []string { return nil })
	Check(t, err)
	WantTagged(t, tagged, "7/1", "1 7/1")
	version.Store(2)
	Check(t, client.InvalidatePrefix(t.Context(), Prefix+"tagged:7/"))
	WantTagged(t, tagged, "7/1", "2 7/1")
	Mentions(t, client.InvalidatePrefix(t.Context(), ""), "prefix")
	Mentions(t, client.Invalidate(t.Context(), ""), "invalid key")
}

// Updates of one process do not get into each other's way.
func TestUpdatesQueue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		var nodes []*nearcache.Cache[int]
		for range 2 {
			nodes = append(nodes, NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[int]{}))
		}
		// An update is tried 64 times, and each failure needs a write of the other node. So none fails.
		const each = 63
		var running sync.WaitGroup
		var changing [2]atomic.Int64
		for i := range 2 * each {
			running.Go(func() {
				_, err := nodes[i%2].Update(t.Context(), "counter", func(n int, _ bool) (int, error) {
					defer changing[i%2].Add(-1)
					if changing[i%2].Add(1) > 1 {
						t.Error("two updates of one node run at once")
					}
					time.Sleep(time.Millisecond)
					return n + 1, nil
				})
				Check(t, err)
			})
		}
		running.Wait()
		if value, _ := Stored(t, server, Prefix+"counter"); value != fmt.Sprint(2*each) {
			t.Errorf("%d increments: %s", 2*each, value)
		}
	})
}

// A buffer that is used again after Set has returned does not reach Redis.
func TestSetKeepsNothingOfItsCaller(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	options := OptionsFor(proxy)
	OneConnection(&options)
	cache := NewCache(t, Open(t, options), nearcache.Config[[]byte]{Codec: nearcache.Bytes()})
	proxy.Hold(DataRequests)
	buffer := bytes.Repeat([]byte{'1'}, 8<<20)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := cache.Set(ctx, "k", buffer); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	}
	for i := range buffer {
		buffer[i] = '2'
	}
	proxy.Release(DataRequests)
	Eventually(t, "the value arrives", func() bool { _, there := Stored(t, server, Prefix+"k"); return there })
	if value, _ := Stored(t, server, Prefix+"k"); strings.Contains(value, "2") {
		t.Error("Redis holds what the buffer held later")
	}
}

// A slice of keys that is used again after Invalidate has returned changes nothing of what is invalidated.
func TestInvalidateKeepsNothingOfItsCaller(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		options := OptionsFor(proxy)
		OneConnection(&options)
		client := Open(t, options)
		for name, invalidate := range map[string]func(context.Context, ...string) error{"Invalidate": client.Invalidate, "Forget": client.Forget} {
			keys := []string{Prefix + name, Prefix + name + " too"}
			for _, key := range keys {
				server.Do(t, "SET", key, "v")
			}
			proxy.Hold(DataRequests)
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			if err := invalidate(ctx, keys...); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
			keys[0], keys[1] = "others", "others too"
			proxy.Release(DataRequests)
			Eventually(t, "both are deleted", func() bool {
				_, one := Stored(t, server, Prefix+name)
				_, other := Stored(t, server, Prefix+name+" too")
				return !one && !other
			})
		}
	})
}
