package topology_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Each feature works on keys of all shards at once, on two nodes.
func TestClusterFeatures(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	options := OptionsAt("")
	options.Redis.InitAddress = n.Addresses()
	other := Open(t, options)
	// Subtests count the loads of both nodes exactly. Without the grace, a stall of 1 s would cause a hedged load.
	for _, client := range []*nearcache.Client{n.Client, other} {
		extension.NodeOf(client).Remote.Holders.Grace = Endless
	}
	keys, byOwner := n.Spread(t)

	// A cache of each node under a prefix of the test's own.
	pair := func(t *testing.T, config nearcache.Config[string]) (mine, theirs *nearcache.Cache[string]) {
		t.Helper()
		config.Name, config.Prefix = t.Name(), Prefix+t.Name()+":"
		config.Codec = nearcache.String()
		return NewCache(t, n.Client, config), NewCache(t, other, config)
	}
	same := func(t *testing.T, what string, got map[string]string, value func(key string) string) {
		t.Helper()
		if len(got) != len(keys) {
			t.Errorf("%s: %d items of %d", what, len(got), len(keys))
		}
		for key, v := range got {
			if v != value(key) {
				t.Errorf("%s: %q is %q, want %q", what, key, v, value(key))
			}
		}
	}
	of := func(text string) func(string) string { return func(key string) string { return text + key } }
	all := func(text string) map[string]string {
		items := make(map[string]string)
		for _, key := range keys {
			items[key] = text + key
		}
		return items
	}

	t.Run("GetMany", func(t *testing.T) {
		var loads atomic.Int64
		load := func(_ context.Context, key string) (string, error) { loads.Add(1); return "loaded " + key, nil }
		mine, theirs := pair(t, nearcache.Config[string]{Load: load})
		var reading sync.WaitGroup
		for _, cache := range []*nearcache.Cache[string]{mine, theirs} {
			reading.Go(func() {
				items, err := cache.GetMany(Bounded(t), keys)
				if err != nil {
					t.Error(err)
				}
				same(t, "GetMany", items, of("loaded "))
			})
		}
		reading.Wait()
		if loads.Load() != int64(len(keys)) {
			t.Errorf("%d items were loaded %d times by two nodes", len(keys), loads.Load())
		}
		Eventually(t, "L1 holds keys of all shards", func() bool {
			_, err := mine.GetMany(t.Context(), keys)
			Check(t, err)
			return !slices.ContainsFunc(keys, func(key string) bool { return !InLocal(mine, key) })
		})
	})

	t.Run("LoadMany", func(t *testing.T) {
		var asked atomic.Int64
		mine, theirs := pair(t, nearcache.Config[string]{LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
			asked.Add(1)
			items := make(map[string]string)
			for _, key := range keys {
				items[key] = "loaded " + key
			}
			return items, nil
		}})
		items, err := mine.GetMany(Bounded(t), keys)
		Check(t, err)
		same(t, "the node that loads", items, of("loaded "))
		items, err = theirs.GetMany(Bounded(t), keys)
		Check(t, err)
		same(t, "the node that does not", items, of("loaded "))
		if asked.Load() != 1 {
			t.Errorf("the source was asked %d times", asked.Load())
		}
	})

	t.Run("SetMany and DeleteMany", func(t *testing.T) {
		mine, theirs := pair(t, nearcache.Config[string]{})
		for _, text := range []string{"one ", "two "} {
			Check(t, mine.SetMany(Bounded(t), all(text)))
			for _, cache := range []*nearcache.Cache[string]{mine, theirs} {
				items, err := cache.GetMany(Bounded(t), keys, nearcache.Fresh())
				Check(t, err)
				same(t, text, items, of(text))
			}
		}
		Check(t, theirs.DeleteMany(Bounded(t), keys))
		items, err := mine.GetMany(Bounded(t), keys, nearcache.Fresh())
		Check(t, err)
		if len(items) != 0 {
			t.Errorf("left after DeleteMany: %v", items)
		}
	})

	t.Run("Update", func(t *testing.T) {
		mine, theirs := pair(t, nearcache.Config[string]{})
		const each = 2
		var updating sync.WaitGroup
		for _, cache := range []*nearcache.Cache[string]{mine, theirs} {
			updating.Go(func() {
				for _, key := range keys {
					for range each {
						_, err := cache.Update(Bounded(t), key, func(current string, exists bool) (string, error) {
							count, err := strconv.Atoi(current)
							if err != nil && exists {
								return "", err
							}
							return strconv.Itoa(count + 1), nil
						})
						if err != nil {
							t.Errorf("update %q: %v", key, err)
						}
					}
				}
			})
		}
		updating.Wait()
		items, err := mine.GetMany(Bounded(t), keys, nearcache.Fresh())
		Check(t, err)
		same(t, "Update", items, func(string) string { return strconv.Itoa(2 * each) })
	})

	t.Run("Touch", func(t *testing.T) {
		mine, _ := pair(t, nearcache.Config[string]{TTL: time.Minute})
		Check(t, mine.SetMany(Bounded(t), all("")))
		for _, key := range keys {
			Check(t, mine.Touch(Bounded(t), key, nearcache.TTL(time.Hour)))
			if left := mine.Explain(t.Context(), key).Remote.TTL; left <= 2*time.Minute {
				t.Errorf("%q has %v left", key, left)
			}
		}
		if err := mine.Touch(Bounded(t), "absent"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("of nothing: %v", err)
		}
	})

	t.Run("RefreshAhead", func(t *testing.T) {
		var version atomic.Int64
		version.Store(1)
		load := func(_ context.Context, key string) (string, error) {
			return fmt.Sprintf("%d %s", version.Load(), key), nil
		}
		mine, theirs := pair(t, nearcache.Config[string]{Load: load, TTL: time.Hour, DetachedRefresh: true, RefreshAhead: 0.9999}) // due after 360 ms
		items, err := mine.GetMany(Bounded(t), keys)
		Check(t, err)
		same(t, "loaded", items, of("1 "))
		version.Store(2)
		for _, cache := range []*nearcache.Cache[string]{mine, theirs} {
			Eventually(t, "every key is refreshed", func() bool {
				items, err := cache.GetMany(t.Context(), keys)
				Check(t, err)
				return !slices.ContainsFunc(keys, func(key string) bool { return items[key] != "2 "+key })
			})
		}
	})

	t.Run("FailSafe", func(t *testing.T) {
		var failing atomic.Bool
		load := func(_ context.Context, key string) (string, error) {
			if failing.Load() {
				return "", errors.New("the source is away")
			}
			return "good " + key, nil
		}
		mine, _ := pair(t, nearcache.Config[string]{Load: load, FailSafe: nearcache.FailSafe{MaxAge: time.Hour}})
		items, err := mine.GetMany(Bounded(t), keys)
		Check(t, err)
		same(t, "loaded", items, of("good "))
		failing.Store(true)
		for _, key := range keys {
			full := Prefix + t.Name() + ":" + key
			Check(t, n.Outsider.Do(t.Context(), n.Outsider.B().Del().Key(full).Build()).Error())
		}
		Fence(t, n.Client)
		items, err = mine.GetMany(Bounded(t), keys)
		Check(t, err)
		same(t, "the last good values", items, of("good "))
	})

	t.Run("Warm and Clear", func(t *testing.T) {
		load := func(_ context.Context, key string) (string, error) { return "warm " + key, nil }
		mine, theirs := pair(t, nearcache.Config[string]{Load: load})
		Check(t, mine.Warm(Bounded(t), slices.Values(keys), nearcache.BulkOptions{}))
		for _, key := range keys {
			Warm(t, mine, key, "warm "+key)
		}
		removed, err := theirs.Clear(Bounded(t), nearcache.BulkOptions{})
		Check(t, err)
		if removed != int64(len(keys)) {
			t.Errorf("Clear removed %d of %d keys", removed, len(keys))
		}
		Fence(t, n.Client)
		for _, key := range keys {
			if _, there := n.Held(t, Prefix+t.Name()+":"+key); there || InLocal(mine, key) {
				t.Errorf("%q is left", key)
			}
		}
	})

	t.Run("leases", func(t *testing.T) {
		var running, loads atomic.Int64
		gate := make(chan struct{})
		load := func(_ context.Context, key string) (string, error) {
			loads.Add(1)
			running.Add(1)
			defer running.Add(-1)
			<-gate
			return "leased " + key, nil
		}
		mine, theirs := pair(t, nearcache.Config[string]{Load: load, LoadTimeout: Patience})
		some := n.KeyOfEach(t)
		var reading sync.WaitGroup
		for _, cache := range []*nearcache.Cache[string]{mine, theirs} {
			for _, key := range some {
				reading.Go(func() {
					if value, err := cache.Get(Bounded(t), key); err != nil || value != "leased "+key {
						t.Errorf("%q: %q, %v", key, value, err)
					}
				})
			}
		}
		Eventually(t, "one load a key runs, and the other node waits", func() bool { // and looks again, and waits again, when it is pushed
			return running.Load() == int64(len(some)) &&
				n.Client.Stats().Caches[t.Name()].LeaseWaits+other.Stats().Caches[t.Name()].LeaseWaits >= uint64(len(some))
		})
		close(gate)
		reading.Wait()
		if loads.Load() != int64(len(some)) {
			t.Errorf("%d keys were loaded %d times", len(some), loads.Load())
		}
	})

	t.Run("GetMany after connections are killed", func(t *testing.T) {
		for _, node := range n.Nodes() {
			node.Do(t, "ACL", "SETUSER", "killed", "on", ">secret", "~*", "+@all")
		}
		options := options
		options.Redis.Username, options.Redis.Password = "killed", "secret"
		cache := NewCache(t, Open(t, options), nearcache.Config[string]{Prefix: Prefix + "killed:", Codec: nearcache.String()})
		Check(t, cache.SetMany(Bounded(t), all("")))
		read := func() {
			items, err := cache.GetMany(Bounded(t), keys, nearcache.BypassL1)
			Check(t, err)
			same(t, "GetMany", items, of(""))
		}
		read() // leaves an idle connection to each server
		for _, node := range n.Nodes() {
			node.Do(t, "CLIENT", "KILL", "USER", "killed")
		}
		read()
	})

	// One server is away: what the others own is done, and what that one owns is named.
	t.Run("part of the cluster is away", func(t *testing.T) {
		options := OptionsAt("")
		options.Redis.InitAddress = n.Addresses()
		Impatient(&options)
		client := Open(t, options)
		cache := NewCache(t, client, nearcache.Config[string]{Name: "away", Prefix: Prefix + "away:", Codec: nearcache.String()})
		Check(t, cache.SetMany(Bounded(t), all("old ")))
		away := n.OwnerOf(t, "away:"+keys[0])
		owned := make(map[string]bool)
		for _, key := range keys {
			owned[key] = n.OwnerOf(t, "away:"+key) == away
		}
		Check(t, away.Pause())
		resume := sync.OnceFunc(func() { Check(t, away.Resume()) })
		defer resume()
		named := func(what string, failures map[string]error) {
			t.Helper()
			for _, key := range keys {
				if (failures[key] != nil) != owned[key] {
					t.Errorf("%s: %q, of the server that is away: %v: %v", what, key, owned[key], failures[key])
				}
			}
		}
		err := cache.SetMany(Bounded(t), all("new "))
		named("SetMany", KeyErrorsOf(t, err))
		items, err := cache.GetMany(Bounded(t), keys, nearcache.Fresh())
		named("GetMany", KeyErrorsOf(t, err))
		for key, value := range items {
			if owned[key] || value != "new "+key {
				t.Errorf("%q is %q", key, value)
			}
		}
		err = cache.DeleteMany(Bounded(t), keys)
		named("DeleteMany", KeyErrorsOf(t, err))
		Mentions(t, err, "away", "delete")
		resume()
		Check(t, n.AwaitStable(t.Context()))
		Eventually(t, "deletions succeed", func() bool { return cache.DeleteMany(Bounded(t), keys) == nil }) // the first may share a dial that times out
		for _, key := range keys {
			if value, there := n.Held(t, Prefix+"away:"+key); there {
				t.Errorf("%q is left: %q", key, value)
			}
		}
	})

	// One server stops allowing tracking: its part of L1 is degraded, and no other.
	t.Run("degraded in part", func(t *testing.T) {
		poor := slices.Collect(maps.Keys(byOwner))[0]
		for _, node := range n.Nodes() {
			node.Do(t, "ACL", "SETUSER", "node", "on", ">secret", "~*", "+@all")
		}
		poor.Do(t, "ACL", "SETUSER", "node", "-client")
		options := OptionsAt("")
		options.Redis.InitAddress = n.Addresses()
		options.Redis.Username, options.Redis.Password = "node", "secret"
		_, err := nearcache.Open(Bounded(t), options)
		if !errors.Is(err, nearcache.ErrNoTracking) {
			t.Errorf("RequireTracking: %v", err)
		}
		Degrading(&options, time.Minute)
		client := Open(t, options)
		cache := NewCache(t, client, nearcache.Config[string]{Name: "part", Prefix: Prefix, Codec: nearcache.String()})
		for _, link := range client.Health().Links {
			if degraded := link.Mode == nearcache.ModeTTL; degraded != (link.Server == poor.Addr()) {
				t.Errorf("%+v", link)
			}
		}
		for owner, keys := range byOwner {
			key := keys[0]
			n.Write(t, key, "old")
			Want(t, cache, key, "old", nearcache.Fresh())
			Eventually(t, "L1 holds the key", func() bool {
				_, err := cache.Get(t.Context(), key)
				return err == nil && InLocal(cache, key)
			})
			n.Write(t, key, "new")
			Want(t, cache, key, "new", nearcache.Fresh())
			if mode := cache.Explain(t.Context(), key).Link.Mode; (mode == nearcache.ModeTTL) != (owner == poor) {
				t.Errorf("%q: %v", key, mode)
			}
		}
		poor.Do(t, "ACL", "SETUSER", "node", "+client")
		AwaitMode(t, client, nearcache.ModeTracking)
	})
}
