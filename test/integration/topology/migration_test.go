package topology_test

import (
	"context"
	"errors"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A new key of a migrating slot is created at the target. This target owns no slots, so no node gets its pushes.
func TestAbsenceEndsWhenItsSlotMigrates(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{}, nil)
	target, err := n.AddPrimary(Bounded(t))
	Check(t, err)
	open := func(t *testing.T, followReplicas bool) *ClusterNode {
		options := OptionsAt(n.Addresses()[0])
		options.FollowReplicas = followReplicas
		node := *n
		node.Client = Open(t, options)
		node.Cache = NewCache(t, node.Client, nearcache.Config[string]{Codec: nearcache.String(), NegativeTTL: time.Hour})
		return &node
	}
	holdAbsence := func(t *testing.T, cache *nearcache.Cache[string], key string) {
		Eventually(t, "L1 holds the absence", func() bool {
			_, err := cache.Get(t.Context(), key)
			return errors.Is(err, nearcache.ErrNotFound) && InLocal(cache, key)
		})
	}
	createAtTarget := func(t *testing.T, key string) (acknowledged time.Time) {
		_, err := n.BeginMigration(Bounded(t), n.SlotOf(t, key), target)
		Check(t, err)
		return n.Write(t, key, "created")
	}

	t.Run("a loader's absence needs no CLUSTER NODES", func(t *testing.T) {
		client, owner := Open(t, OptionsAt(n.Addresses()[0])), n.OwnerOf(t, "loaded")
		cache := NewCache(t, client, nearcache.Config[string]{
			Codec: nearcache.String(), NegativeTTL: time.Hour, Load: NewSource(nil).Load,
		})
		holdAbsence(t, cache, "loaded")
		createAtTarget(t, "loaded") // the marker keeps this key at the owner
		before := Calls(t, owner, "cluster|nodes")
		Fence(t, client)
		Want(t, cache, "loaded", "created")
		if sent := Calls(t, owner, "cluster|nodes") - before; sent > 0 {
			t.Errorf("the owner got CLUSTER NODES %d times", sent)
		}
	})

	t.Run("a derived value", func(t *testing.T) {
		client := Open(t, OptionsAt(n.Addresses()[0]))
		input := StringCache(t, client, nil)
		pages, err := derived.New(client, derived.Config[string, string]{
			Name: "pages",
			Compute: func(ctx context.Context, key string) (string, error) {
				value, _ := input.Get(ctx, key)
				return value, nil
			},
		})
		Check(t, err)
		Eventually(t, "L1 holds the page", func() bool {
			_, err := pages.Get(t.Context(), "input")
			return err == nil && pages.Stats().Hits > 0
		})
		createAtTarget(t, "input")
		if page, err := pages.Get(t.Context(), "input", nearcache.Fresh()); page != "created" {
			t.Errorf("got %q, %v", page, err)
		}
	})

	t.Run("Fresh", func(t *testing.T) {
		node := open(t, false)
		holdAbsence(t, node.Cache, "fresh")
		createAtTarget(t, "fresh")
		Want(t, node.Cache, "fresh", "created", nearcache.Fresh())
	})

	t.Run("a plain read", func(t *testing.T) {
		node := open(t, false)
		holdAbsence(t, node.Cache, "plain")
		acknowledged := createAtTarget(t, "plain")
		AwaitPast(acknowledged.Add(node.Client.MaxStaleness()))
		Want(t, node.Cache, "plain", "created")
	})

	t.Run("a drop-in client", func(t *testing.T) {
		client, redis := Wrapped(t, OptionsAt(n.Addresses()[0]))
		get := func() (string, error) {
			return redis.DoCache(t.Context(), redis.B().Get().Key(Prefix+"drop-in").Cache(), time.Hour).ToString()
		}
		if _, err := get(); !rueidis.IsRedisNil(err) {
			t.Fatalf("the absent key returned %v", err)
		}
		createAtTarget(t, "drop-in")
		Fence(t, client)
		if value, err := get(); value != "created" {
			t.Errorf("got %q, %v", value, err)
		}
	})

	t.Run("FollowReplicas without the permission", func(t *testing.T) {
		for _, server := range n.Nodes() {
			server.Do(t, "ACL", "SETUSER", "least", "on", ">secret", "~*", "+@all",
				"-cluster", "+cluster|slots", "+cluster|shards", "+cluster|myid")
		}
		options := OptionsAt(n.Addresses()[0])
		options.FollowReplicas, options.Redis.Username, options.Redis.Password = true, "least", "secret"
		node := *n
		node.Client = Open(t, options)
		node.Cache = StringCache(t, node.Client, nil)
		node.AwaitFollowing(t)
		node.Hold(t, "least", "kept")
	})

	t.Run("FollowReplicas", func(t *testing.T) {
		node := open(t, true)
		node.AwaitFollowing(t)
		holdAbsence(t, node.Cache, "followed")
		createAtTarget(t, "followed")
		Fence(t, node.Client)
		Want(t, node.Cache, "followed", "created")
		for _, key := range n.KeyOfEach(t) { // L1 still takes the keys of other slots
			node.Hold(t, key, "kept")
		}
	})

	t.Run("L1 takes the slot again after an abort", func(t *testing.T) {
		node := open(t, false)
		createAtTarget(t, "aborted")
		Fence(t, node.Client)
		n.OwnerOf(t, "aborted").Do(t, "CLUSTER", "SETSLOT", strconv.Itoa(n.SlotOf(t, "aborted")), "STABLE")
		holdAbsence(t, node.Cache, "aborted")
	})
}

// A migration separates a lease from the tombstone that its load reads.
func TestSourceLagHoldsWhileASlotMigrates(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	target, err := n.AddPrimary(Bounded(t))
	Check(t, err)
	open := func(t *testing.T, duringLoad func() error) *nearcache.Cache[string] {
		return NewCache(t, Open(t, OptionsAt(n.Addresses()[0])), nearcache.Config[string]{
			Codec: nearcache.String(), SourceLag: 10 * time.Minute,
			LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
				values := make(map[string]string)
				for _, key := range keys {
					values[key] = "lagging"
				}
				return values, duringLoad()
			},
		})
	}
	wantUnstored := func(t *testing.T, cache *nearcache.Cache[string], keys ...string) {
		values, err := cache.GetMany(Bounded(t), keys)
		Check(t, err)
		for _, key := range keys {
			if held, stored := n.Held(t, Prefix+key); stored || values[key] != "lagging" {
				t.Errorf("the read of %q returned %q, and Redis holds %q", key, values[key], held)
			}
		}
	}

	for name, keys := range map[string][]string{"one key": {"one"}, "a batch": {"{batch}1", "{batch}2"}, "a brace": {"a}"}} {
		t.Run("the lease is at the target: "+name, func(t *testing.T) {
			cache := open(t, func() error { return nil })
			Check(t, cache.DeleteMany(Bounded(t), keys))
			_, err := n.BeginMigration(Bounded(t), n.SlotOf(t, keys[0]), target)
			Check(t, err)
			wantUnstored(t, cache, keys...)
		})
	}

	t.Run("the tombstone is at the target", func(t *testing.T) {
		const key = "{moved}"
		ctx, slot := Bounded(t), n.SlotOf(t, key)
		host, port, err := net.SplitHostPort(target.Addr())
		Check(t, err)
		cache := open(t, func() error {
			owner, err := n.BeginMigration(ctx, slot, target)
			if err != nil {
				return err
			}
			return owner.Command(ctx, "MIGRATE", host, port, Prefix+key+"\x00nearcache\x00lag", "0", "60000").Error()
		})
		Check(t, cache.Delete(ctx, key))
		wantUnstored(t, cache, key)
	})

	t.Run("a load without a tombstone is stored", func(t *testing.T) {
		cache := open(t, func() error { return nil })
		_, err := n.BeginMigration(Bounded(t), n.SlotOf(t, "migrates"), target)
		Check(t, err)
		for _, key := range []string{"migrates", "stays", "{stays}", "stays}"} {
			Want(t, cache, key, "lagging")
			if held, _ := n.Held(t, Prefix+key); held != "lagging" {
				t.Errorf("Redis holds %q under %q", held, key)
			}
		}
	})
}
