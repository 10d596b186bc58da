package write_test

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// A deletion on one node reaches what FailSafe remembers on another, and not what is remembered later.
func TestDeletionReachesFailSafeOfOtherNodes(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	failure := errors.New("the database is away")
	var away atomic.Bool
	config := nearcache.Config[string]{Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		Load: func(context.Context, string) (string, error) {
			if away.Load() {
				return "", failure
			}
			return "personal data", nil
		}}
	one, other := Open(t, OptionsFor(server)), Open(t, OptionsFor(server))
	deleting, remembering := NewCache(t, one, config), NewCache(t, other, config)
	for _, key := range []string{"k", "{tag}k", "a{}b"} {
		Want(t, remembering, key, "personal data")
		Check(t, deleting.Delete(t.Context(), key))
		Fence(t, other)
		away.Store(true)
		if value, err := remembering.Get(t.Context(), key); !errors.Is(err, failure) {
			t.Errorf("%q: %q, %v", key, value, err)
		}
		away.Store(false)
		Want(t, remembering, key, "personal data")
		server.Do(t, "DEL", Prefix+key)
		Fence(t, other)
		away.Store(true)
		Want(t, remembering, key, "personal data")
		away.Store(false)
	}
}

// Whoever was cut off when an item was deleted asks before FailSafe returns it. What was read after the deletion is returned.
func TestFailSafeOfNodeThatWasCutOff(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	failure := errors.New("the database is away")
	var away atomic.Bool
	config := nearcache.Config[string]{Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		Load: func(context.Context, string) (string, error) {
			if away.Load() {
				return "", failure
			}
			return "personal data", nil
		}}
	faults := nearcachetest.NewFaults(t)
	options := OptionsFor(server)
	options.Redis.DialCtxFn = faults.Dial
	other := Open(t, options)
	deleting, remembering := NewCache(t, Open(t, OptionsFor(server)), config), NewCache(t, other, config)
	Want(t, remembering, "k", "personal data")
	faults.RefuseConnections()
	faults.Cut(nearcachetest.Links | nearcachetest.Data)
	Eventually(t, "the link is down", func() bool { return !other.Health().Ready })
	Check(t, deleting.Delete(t.Context(), "k"))
	faults.Heal()
	Eventually(t, "the link is back", func() bool { return other.Health().Ready })
	away.Store(true)
	if value, err := remembering.Get(t.Context(), "k"); !errors.Is(err, failure) {
		t.Errorf("%q, %v", value, err)
	}
	away.Store(false)
	Want(t, remembering, "k", "personal data")
	server.Do(t, "DEL", Prefix+"k")
	Fence(t, other)
	away.Store(true)
	Want(t, remembering, "k", "personal data")
}

// A full Redis refuses SET but not DEL. A deletion still reaches FailSafe on a connected node and on one that was cut off.
func TestDeletionOnFullRedisReachesFailSafe(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	failure := errors.New("the database is down")
	var down atomic.Bool
	config := nearcache.Config[string]{Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		Load: func(context.Context, string) (string, error) {
			if down.Load() {
				return "", failure
			}
			return "personal data", nil
		}}
	proxy := StartProxy(t, server)
	connected, cutOff, withoutCache := Open(t, OptionsFor(server)), Open(t, OptionsFor(proxy)), Open(t, OptionsFor(server))
	deleting, onConnected, onCutOff := NewCache(t, Open(t, OptionsFor(server)), config), NewCache(t, connected, config), NewCache(t, cutOff, config)
	for key, remove := range map[string]func(){
		"deleted":   func() { Check(t, deleting.DeleteMany(t.Context(), []string{"deleted", "second", "third"})) },
		"forgotten": func() { Check(t, withoutCache.Forget(t.Context(), Prefix+"forgotten")) },
	} {
		server.Do(t, "CONFIG", "SET", "maxmemory", "0")
		server.Do(t, "FLUSHALL")
		down.Store(false)
		Check(t, deleting.Set(t.Context(), key, "personal data"))
		Fence(t, connected)
		Fence(t, cutOff)
		Want(t, onConnected, key, "personal data")
		Want(t, onCutOff, key, "personal data")
		proxy.Refuse(true)
		AwaitDown(t, cutOff)
		server.Do(t, "CONFIG", "SET", "maxmemory", "1")
		remove()
		proxy.Refuse(false)
		AwaitReady(t, cutOff)
		Fence(t, connected)
		down.Store(true)
		for node, cache := range map[string]*nearcache.Cache[string]{"connected": onConnected, "cut off": onCutOff} {
			if value, err := cache.Get(t.Context(), key); !errors.Is(err, failure) {
				t.Errorf("%s, on the node that was %s: %q, %v", key, node, value, err)
			}
		}
		size := server.Do(t, "DBSIZE")
		if n, _ := size.AsInt64(); n != 1 {
			t.Errorf("%s: a full Redis has gained %v keys, want 1", key, n)
		}
	}
}

// The same for a read of many items: it asks for all of them together, and returns those that were not deleted.
func TestFailSafeOfManyItemsAfterACut(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	failure := errors.New("the database is away")
	var away atomic.Bool
	config := nearcache.Config[string]{Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
			if away.Load() {
				return nil, failure
			}
			items := make(map[string]string)
			for _, key := range keys {
				items[key] = "v"
			}
			return items, nil
		}}
	proxy := StartProxy(t, server)
	other := Open(t, OptionsFor(proxy))
	deleting, remembering := NewCache(t, Open(t, OptionsFor(server)), config), NewCache(t, other, config)
	keys, deletion := make([]string, 100), []string{"DEL"}
	for i := range keys {
		keys[i] = strconv.Itoa(i)
		deletion = append(deletion, Prefix+keys[i])
	}
	for how, options := range map[string][]nearcache.ReadOption{"usual": nil, "NoStore": {nearcache.NoStore}} {
		away.Store(false)
		items, err := remembering.GetMany(Bounded(t), keys)
		Check(t, err)
		if len(items) != len(keys) {
			t.Fatalf("%d items", len(items))
		}
		Fence(t, other)
		for _, key := range keys { // what was loaded while other keys were written may not be remembered
			Want(t, remembering, key, "v", nearcache.BypassL1)
		}
		proxy.Refuse(true)
		AwaitDown(t, other)
		Check(t, deleting.Delete(Bounded(t), "7"))
		proxy.Refuse(false)
		AwaitReady(t, other)
		server.Do(t, deletion...)
		Fence(t, other)
		away.Store(true)
		before := proxy.Count("GET") + proxy.Count("MGET")
		items, err = remembering.GetMany(Bounded(t), keys, options...)
		if _, there := items["7"]; there || len(items) != len(keys)-1 || !errors.Is(err, failure) {
			t.Errorf("%s: %d items, %v", how, len(items), err)
		}
		if asked := proxy.Count("GET") + proxy.Count("MGET") - before; asked > len(keys)/10 {
			t.Errorf("%s: %d commands for %d items", how, asked, len(keys))
		}
	}
}

// Forget reaches the FailSafe of other nodes from a client that has no cache at all, and items of tags that were invalidated long ago.
func TestForget(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	failure := errors.New("the database is away")
	var away atomic.Bool
	load := func(context.Context, string) (string, error) {
		if away.Load() {
			return "", failure
		}
		return "personal data", nil
	}
	other := Open(t, OptionsFor(server))
	remembering := NewCache(t, other, nearcache.Config[string]{Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour}, Load: load})
	Want(t, remembering, "42", "personal data")
	Check(t, Open(t, OptionsFor(server)).Forget(t.Context(), Prefix+"42"))
	Fence(t, other)
	away.Store(true)
	if value, err := remembering.Get(t.Context(), "42"); !errors.Is(err, failure) {
		t.Errorf("after Forget: %q, %v", value, err)
	}
	away.Store(false)

	const orders = Prefix + "order:"
	tagged, err := nearcache.NewTagged(other, nearcache.Config[string]{Name: "orders", Prefix: orders, Codec: nearcache.String(), Load: load},
		func(string) []string { return []string{"tenant"} })
	Check(t, err)
	for range 2 {
		for _, key := range []string{"42", "142"} {
			if _, err := tagged.Get(t.Context(), key); err != nil {
				t.Fatal(err)
			}
		}
		Check(t, tagged.InvalidateTag(t.Context(), "tenant"))
	}
	held := func(pattern string) int {
		keys, err := server.Client(t).Do(t.Context(), server.Client(t).B().Keys().Pattern(pattern).Build()).AsStrSlice()
		Check(t, err)
		return len(keys)
	}
	Check(t, other.Forget(t.Context(), orders+"42"))
	// A key has 22 characters of its generation before the item's.
	if forgotten, spared := held(orders+"item:??????????????????????42"), held(orders+"item:??????????????????????142"); forgotten != 0 || spared != 2 {
		t.Errorf("Redis holds %d copies of what was forgotten, and %d of 2 others", forgotten, spared)
	}
}

// Who deletes all items at once reaches what FailSafe remembers on other nodes, too, also of those that were cut off. Marks of earlier deletions stay.
func TestDeletionOfAllReachesFailSafe(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	failure := errors.New("the database is away")
	var away atomic.Bool
	config := nearcache.Config[string]{Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		Load: func(context.Context, string) (string, error) {
			if away.Load() {
				return "", failure
			}
			return "personal data", nil
		}}
	one, other := Open(t, OptionsFor(server)), Open(t, OptionsFor(server))
	faults := nearcachetest.NewFaults(t)
	options := OptionsFor(server)
	options.Redis.DialCtxFn = faults.Dial
	cutOff := Open(t, options)
	deleting := NewCache(t, one, config)
	readers := []*nearcache.Cache[string]{NewCache(t, other, config), NewCache(t, cutOff, config)}
	for name, deleteAll := range map[string]func() error{
		"Clear": func() error {
			_, err := deleting.Clear(t.Context(), nearcache.BulkOptions{})
			return err
		},
		"InvalidatePrefix": func() error { return one.InvalidatePrefix(t.Context(), Prefix) },
		"InvalidatePrefix, after Delete": func() error {
			Check(t, deleting.Delete(t.Context(), "InvalidatePrefix, after Delete"))
			return one.InvalidatePrefix(t.Context(), Prefix+"Inv")
		},
	} {
		for _, reader := range readers {
			Want(t, reader, name, "personal data")
		}
		server.Do(t, "DEL", Prefix+name) // as if its life had ended: only FailSafe has it
		faults.RefuseConnections()
		faults.Cut(nearcachetest.Links | nearcachetest.Data)
		AwaitDown(t, cutOff)
		Check(t, deleteAll())
		faults.Heal()
		AwaitReady(t, cutOff)
		Fence(t, other)
		away.Store(true)
		for i, reader := range readers {
			if value, err := reader.Get(t.Context(), name); !errors.Is(err, failure) {
				t.Errorf("after %s node %d returns %q, %v", name, i, value, err)
			}
		}
		away.Store(false)
	}
}
