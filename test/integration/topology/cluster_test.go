package topology_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestClusterKeepsThePromise(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{}, func(o *nearcache.Options) { o.Canary = 50 * time.Millisecond })
	keys := n.KeyOfEach(t)
	if links := n.Client.Stats().Links; len(links) != 3 || len(keys) != 3 {
		t.Fatalf("%d links, %d primaries", len(links), len(keys))
	}
	tagged := []string{"{tag}a", "{tag}b", "x{tag}"}
	all := append(slices.Clone(keys), tagged...)

	t.Run("reads come from L1 until anybody writes", func(t *testing.T) {
		for _, key := range all {
			n.Hold(t, key, "1")
			if server := n.Cache.Explain(t.Context(), key).Link.Server; server != n.OwnerOf(t, key).Addr() {
				t.Errorf("%q is covered by the link to %s", key, server)
			}
		}
		for _, key := range all {
			acknowledged := n.Write(t, key, "2")
			Want(t, n.Cache, key, "2", nearcache.Fresh())
			n.Settles(t, key, "2", acknowledged)
		}
		Fence(t, n.Client)
	})

	t.Run("many at once are split by server", func(t *testing.T) {
		ctx := Bounded(t)
		n.Write(t, all[0], "3")
		Fence(t, n.Client)
		items, err := n.Cache.GetMany(ctx, append(slices.Clone(all), "absent"))
		Check(t, err)
		if len(items) != len(all) || items[all[0]] != "3" || items[all[1]] != "2" {
			t.Errorf("got %v", items)
		}
		Eventually(t, "all are kept", func() bool {
			_, err := n.Cache.GetMany(ctx, all)
			return err == nil && !slices.ContainsFunc(all, func(key string) bool { return !InLocal(n.Cache, key) })
		})
		Check(t, n.Cache.DeleteMany(ctx, all))
		for _, key := range all {
			if value, err := n.Cache.Get(ctx, key); !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("after DeleteMany %q is %q, %v", key, value, err)
			}
		}
		n.OwnerOf(t, keys[0]).Do(t, "LPUSH", Prefix+keys[0], "x")
		var wrong *nearcache.WrongTypeError
		if _, err := n.Cache.GetMany(ctx, keys); !errors.As(err, &wrong) || wrong.Type != "list" {
			t.Errorf("GetMany of a list: %v", err)
		}
		Check(t, n.Cache.Delete(ctx, keys[0]))
	})

	t.Run("own writes are read", func(t *testing.T) {
		for i := range 5 {
			for _, key := range all {
				value := fmt.Sprint(i)
				Check(t, n.Cache.Set(t.Context(), key, value))
				Want(t, n.Cache, key, value)
			}
		}
	})

	t.Run("one load a key, under a lease in its slot", func(t *testing.T) {
		db := NewSource(map[string]string{"a": "A", "b": "B", "c": "C"})
		loading := NewCache(t, n.Client, nearcache.Config[string]{
			Name: "loading", Prefix: Prefix + "loading:", Codec: nearcache.String(), Load: db.Load, NegativeTTL: time.Minute,
		})
		items, err := loading.GetMany(Bounded(t), []string{"a", "b", "c", "d"})
		Check(t, err)
		if len(items) != 3 || db.Loads.Load() != 4 {
			t.Errorf("%v by %d loads", items, db.Loads.Load())
		}
		if _, err := loading.Get(Bounded(t), "d"); !errors.Is(err, nearcache.ErrNotFound) || db.Loads.Load() != 4 {
			t.Errorf("%v after %d loads", err, db.Loads.Load())
		}
	})

	t.Run("through rueidis too", func(t *testing.T) {
		wrapped, err := n.Client.Rueidis()
		Check(t, err)
		for _, key := range keys {
			n.Write(t, key, "r")
		}
		Fence(t, n.Client)
		full := []string{Prefix + keys[0], Prefix + keys[1], Prefix + keys[2]}
		var several []rueidis.CacheableTTL
		for _, key := range full {
			several = append(several, rueidis.CT(wrapped.B().Get().Key(key).Cache(), time.Minute))
		}
		Eventually(t, "the replies come from L1", func() bool {
			hits := 0
			for _, reply := range wrapped.DoMultiCache(Bounded(t), several...) {
				if value, err := reply.ToString(); err != nil || value != "r" {
					t.Fatalf("%q, %v", value, err)
				}
				if reply.IsCacheHit() {
					hits++
				}
			}
			return hits == len(several)
		})
		for _, key := range tagged {
			n.Write(t, key, "s")
		}
		Fence(t, n.Client)
		command := wrapped.B().Mget().Key(Prefix+tagged[0], Prefix+tagged[1], Prefix+tagged[2]).Cache()
		values, err := wrapped.DoCache(Bounded(t), command, time.Minute).AsStrSlice()
		Check(t, err)
		if !slices.Equal(values, []string{"s", "s", "s"}) {
			t.Errorf("MGET: %q", values)
		}
	})

	t.Run("a canary sings on every link", func(t *testing.T) {
		Eventually(t, "every canary was heard", func() bool {
			return !slices.ContainsFunc(n.Client.Stats().Links, func(l nearcache.LinkStats) bool { return l.CanaryLag == 0 })
		})
	})

	t.Run("one link in doubt touches only what it covers", func(t *testing.T) {
		for _, key := range keys {
			acknowledged := n.Write(t, key, "4")
			Fence(t, n.Client) // so that no push comes later
			n.Settles(t, key, "4", acknowledged)
		}
		owner := n.OwnerOf(t, keys[0])
		owner.Do(t, "CLIENT", "KILL", "ID", LinkFields(t, owner)["id"])
		Eventually(t, "the link is another one", func() bool { return n.Cache.Explain(t.Context(), keys[0]).Link.Reconnects == 1 })
		for _, key := range keys[1:] {
			if e := n.Cache.Explain(t.Context(), key); !e.Local.Present || e.Local.State != localcache.Servable {
				t.Errorf("%q, which another link covers, is %+v", key, e)
			}
		}
		n.AwaitLinks(t, 3)
		Warm(t, n.Cache, keys[0], "4")
	})
}

func TestClusterSlotsOnTheMove(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	keys := n.KeyOfEach(t)
	key, bystander := keys[0], keys[2]
	slot := n.SlotOf(t, key)
	from := n.OwnerOf(t, key)
	to := n.OwnerOf(t, keys[1])
	n.Hold(t, bystander, "stays")

	t.Run("with its keys", func(t *testing.T) {
		ctx := Bounded(t)
		n.Hold(t, key, "before")
		_, err := n.BeginMigration(ctx, slot, to)
		Check(t, err)
		Want(t, n.Cache, key, "before")
		Check(t, n.MigrateKeys(ctx, slot, from, to))
		Fence(t, n.Client)
		if InLocal(n.Cache, key) {
			t.Error("L1 still holds what has left the server that it was read from")
		}
		// Half-way, the old owner sends every reader on. What the new one says so early must not be cached under the
		// old one's link.
		acknowledged := n.Write(t, key, "half-way")
		for range 20 {
			Want(t, n.Cache, key, "half-way", nearcache.Fresh())
			if InLocal(n.Cache, key) {
				t.Fatal("L1 keeps what another server answered")
			}
		}
		Check(t, n.Cache.Set(ctx, key, "own"))
		Want(t, n.Cache, key, "own")
		items, err := n.Cache.GetMany(ctx, []string{key, bystander})
		Check(t, err)
		if items[key] != "own" {
			t.Errorf("got %v", items)
		}
		Check(t, n.EndMigration(ctx, slot, to))
		n.Settles(t, key, "own", acknowledged)
		if server := n.Cache.Explain(ctx, key).Link.Server; server != to.Addr() {
			t.Errorf("covered by the link to %s and not by the one to the new owner %s", server, to.Addr())
		}
		acknowledged = n.Write(t, key, "after")
		Want(t, n.Cache, key, "after", nearcache.Fresh())
		n.Settles(t, key, "after", acknowledged)
	})

	t.Run("without its keys", func(t *testing.T) {
		ctx := Bounded(t)
		Check(t, n.StealSlot(ctx, slot, from))
		// The old owner has dropped them without a word.
		Fence(t, n.Client)
		if InLocal(n.Cache, key) {
			t.Error("after a fence L1 still holds what was dropped")
		}
		if value, err := n.Cache.Get(ctx, key, nearcache.Fresh()); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("got %q, %v", value, err)
		}
		acknowledged := n.Write(t, key, "new")
		n.Settles(t, key, "new", acknowledged)
		Check(t, n.StealSlot(ctx, slot, to))
		acknowledged = n.Write(t, key, "newer")
		n.Settles(t, key, "newer", acknowledged)
	})

	t.Run("what others own stays", func(t *testing.T) {
		if local := n.Cache.Explain(t.Context(), bystander).Local; !local.Present || local.State != localcache.Servable {
			t.Error("a key of a server that lost nothing left L1")
		}
	})

	t.Run("to a node that joins, and back when it leaves", func(t *testing.T) {
		ctx := Bounded(t)
		owner := n.OwnerOf(t, key)
		added, err := n.AddPrimary(ctx)
		Check(t, err)
		Check(t, n.MigrateSlot(ctx, slot, added))
		n.AwaitLinks(t, 4)
		acknowledged := n.Write(t, key, "on the new node")
		n.Settles(t, key, "on the new node", acknowledged)
		if server := n.Cache.Explain(ctx, key).Link.Server; server != added.Addr() {
			t.Errorf("covered by the link to %s", server)
		}
		Check(t, n.MigrateSlot(ctx, slot, owner))
		n.AwaitLinks(t, 3)
		Check(t, n.Remove(ctx, added))
		n.Settles(t, key, "on the new node", acknowledged)
		acknowledged = n.Write(t, key, "back")
		n.Settles(t, key, "back", acknowledged)
	})
}

// Keys whose slots nobody owns are asked for through the client of the whole cluster. They fail, alone and in batches, and nothing else does. When the slots have owners
// again, the deletions that were made meanwhile arrive.
func TestClusterSlotsWithoutOwner(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, func(options *nearcache.Options) {
		Impatient(options)
		options.Redis.RetryDelay = FewRetries
	})
	redis, err := n.Client.Rueidis()
	Check(t, err)
	owned, owner := "owned", n.OwnerOf(t, "owned")
	n.Write(t, owned, "value")
	var orphans, names []string
	back := make(map[*redistest.Server][]string)
	for i := 0; len(orphans) < 4; i++ {
		if key := fmt.Sprint("orphan", i); n.OwnerOf(t, key) != owner {
			n.Write(t, key, "value")
			orphans, names = append(orphans, key), append(names, Prefix+key)
			slot, from := fmt.Sprint(n.SlotOf(t, key)), n.OwnerOf(t, key)
			back[from] = append(back[from], slot)
		}
	}
	for _, s := range n.Nodes() {
		Check(t, s.Command(t.Context(), "CONFIG", "SET", "cluster-require-full-coverage", "no").Error())
	}
	for from, slots := range back {
		// The owner drops them first. Otherwise its gossip would give them back to it on the other nodes.
		others := slices.DeleteFunc(n.Nodes(), func(s *redistest.Server) bool { return s == from })
		for _, s := range append([]*redistest.Server{from}, others...) {
			s.Do(t, append([]string{"CLUSTER", "DELSLOTS"}, slots...)...)
		}
	}
	Eventually(t, "the node knows that the slots have no owner", func() bool { return !n.Client.Health().Ready })
	for range 3 {
		if items, err := n.Cache.GetMany(Bounded(t), append(orphans, owned)); err == nil || items[owned] != "value" {
			t.Errorf("GetMany: %q, %v", items, err)
		}
		if err := n.Cache.DeleteMany(Bounded(t), orphans); err == nil {
			t.Error("DeleteMany: no error")
		}
		var commands []rueidis.CacheableTTL
		for _, name := range names {
			commands = append(commands, rueidis.CT(redis.B().Get().Key(name).Cache(), time.Minute))
		}
		for _, result := range redis.DoMultiCache(Bounded(t), commands...) {
			if result.Error() == nil {
				t.Error("DoMultiCache: no error")
			}
		}
		if err := redis.DoCache(Bounded(t), redis.B().Get().Key(names[0]).Cache(), time.Minute).Error(); err == nil {
			t.Error("DoCache: no error")
		}
		if _, err := n.Cache.Get(Bounded(t), orphans[0]); !errors.Is(err, nearcache.ErrUnavailable) {
			t.Errorf("Get: %v", err)
		}
	}
	for s, slots := range back {
		Check(t, s.Command(t.Context(), append([]string{"CLUSTER", "ADDSLOTS"}, slots...)...).Error())
	}
	for _, key := range orphans {
		Eventually(t, key+" is deleted", func() bool {
			_, err := n.Cache.Get(t.Context(), key, nearcache.Fresh())
			return errors.Is(err, nearcache.ErrNotFound)
		})
	}
}

func TestClusterOpens(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	options := OptionsAt("")

	t.Run("through any node, whichever are away", func(t *testing.T) {
		options := options
		nodes := cluster.Nodes()
		Check(t, nodes[0].Pause())
		defer func() { Check(t, nodes[0].Resume()) }()
		Impatient(&options)
		options.Redis.InitAddress = []string{nodes[0].Addr(), nodes[1].Addr()}
		client := Open(t, options)
		if health := client.Health(); health.Ready || len(health.Links) != 3 {
			t.Errorf("health is %+v", health)
		}
		Check(t, nodes[0].Resume())
		Eventually(t, "the link to the node that was away is live", func() bool { return client.Health().Ready })
		Check(t, cluster.AwaitStable(t.Context())) // the others may have taken it for down
	})

	t.Run("not as if it were one server", func(t *testing.T) {
		options := options
		options.Redis.InitAddress = cluster.Addresses()[:1]
		options.Redis.ForceSingleClient = true
		_, err := nearcache.Open(Bounded(t), options)
		Mentions(t, err, "ForceSingleClient")
	})

	t.Run("with the least rights", func(t *testing.T) {
		for _, node := range cluster.Nodes() {
			node.Do(t, "ACL", "SETUSER", "least", "on", ">secret", "~"+Prefix+"*", "resetchannels", "-@all",
				"+client|tracking", "+role", "+cluster|myid", "+cluster|slots", "+cluster|shards", "+get", "+set", "+del", "+pttl", "+type", "+eval", "+evalsha")
		}
		options := options
		options.Redis.InitAddress = cluster.Addresses()
		options.Redis.Username, options.Redis.Password = "least", "secret"
		client := Open(t, options)
		cache := StringCache(t, client, NewSource(map[string]string{"a": "A", "b": "B", "c": "C"}).Load)
		items, err := cache.GetMany(Bounded(t), []string{"a", "b", "c"})
		Check(t, err)
		if len(items) != 3 {
			t.Errorf("got %v", items)
		}
		Warm(t, cache, "a", "A")
		Check(t, cache.DeleteMany(Bounded(t), []string{"a", "b", "c"}))
	})
}

// The first configured address is frozen. The start would hang for an hour if it waited for that node.
func TestDropInStartsBesideAFrozenPrimary(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	frozen, other := n.Nodes()[0], n.Nodes()[1]
	_, byOwner := n.Spread(t)
	options := OptionsAt(frozen.Addr())
	options.Redis.InitAddress = append(options.Redis.InitAddress, other.Addr())
	options.Redis.Dialer.Timeout, options.RemoteTimeout = time.Hour, time.Second
	Check(t, frozen.Pause())
	client, err := nearcache.NewRueidisWithOptions(options)
	Check(t, frozen.Resume())
	Check(t, err)
	defer client.Close()
	Eventually(t, "L1 answers for the node that was frozen", func() bool {
		return client.DoCache(Bounded(t), client.B().Get().Key(Prefix+byOwner[frozen][0]).Cache(), time.Hour).IsCacheHit()
	})
}

// A lock on one primary orders the reads of all. Each primary is fenced once it has held back three reads.
func TestDropInLockOrdersEveryPrimary(t *testing.T) {
	t.Parallel()
	faults, meters := nearcachetest.NewFaults(t), NewHistograms()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, func(o *nearcache.Options) {
		o.Redis.DialCtxFn, o.MeterProvider = faults.Dial, meters
		o.MaxStaleness, o.UnorderedPrefixes = 10*time.Minute, []string{"rate:"}
	})
	client, err := n.Client.Rueidis()
	Check(t, err)
	keys := n.KeyOfEach(t)
	claim := func(key string) {
		Check(t, client.Do(Bounded(t), client.B().Setnx().Key(key).Value("v").Build()).Error())
	}
	writeAll := func(value string) {
		for _, key := range keys {
			n.Write(t, key, value)
		}
	}
	readAll := func(when, want string, wantHit bool) {
		t.Helper()
		for _, key := range keys {
			result := client.DoCache(Bounded(t), client.B().Get().Key(Prefix+key).Cache(), time.Hour)
			if got, err := result.ToString(); got != want || result.IsCacheHit() != wantHit {
				t.Errorf("%s: %s is %q, %v, hit: %t", when, key, got, err, result.IsCacheHit())
			}
		}
	}
	n.AwaitLinks(t, len(keys))
	writeAll("old")
	Fence(t, n.Client)
	readAll("at first", "old", false)

	fences := func() int { return len(meters.Of("nearcache.tracking.fence.duration")) }
	before := fences()
	Eventually(t, "the reads start fences", func() bool { // a heartbeat may release the reads first
		claim("lock")
		for _, key := range slices.Repeat(keys, 3) { // two replies of a key hold each other back
			Check(t, client.DoCache(Bounded(t), client.B().Strlen().Key(Prefix+key).Cache(), time.Hour).Error())
			Check(t, client.DoCache(Bounded(t), client.B().Get().Key(Prefix+key).Cache(), time.Hour).Error())
		}
		return fences() >= before+len(keys)
	})
	Fence(t, n.Client)
	readAll("after the fences", "old", true)

	faults.Stall(nearcachetest.Links, nearcachetest.ToClient)
	defer faults.Heal()
	writeAll("new")
	claim("rate:1")
	readAll("after an exempt command", "old", true)
	claim("lock")
	readAll("after a lock", "new", false)
}
