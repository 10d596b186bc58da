//go:build full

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
)

func TestClusterFailovers(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{DetectsFailures: true}, Impatient)
	keys := n.KeyOfEach(t)
	key := keys[0]
	for _, fault := range []struct {
		name  string
		begin func(t *testing.T, primary, replica *redistest.Server)
		end   func(t *testing.T, primary *redistest.Server)
	}{
		{"by hand", func(t *testing.T, _, replica *redistest.Server) { Check(t, n.Failover(Bounded(t), replica, "")) }, nil},
		{
			"of a primary that is killed",
			func(_ *testing.T, primary, _ *redistest.Server) { primary.Kill() },
			func(t *testing.T, primary *redistest.Server) { Check(t, primary.Restart(Bounded(t))) },
		},
		{
			"of a primary that hangs",
			func(t *testing.T, primary, _ *redistest.Server) { Check(t, primary.Pause()) },
			func(t *testing.T, primary *redistest.Server) { Check(t, primary.Resume()) },
		},
		// Last, because nobody is asked: an election that follows may be won under the same epoch, and the cluster stays at odds then.
		{"taken over", func(t *testing.T, _, replica *redistest.Server) {
			Check(t, n.Failover(Bounded(t), replica, "TAKEOVER"))
		}, nil},
	} {
		t.Run(fault.name, func(t *testing.T) {
			for _, other := range keys {
				n.Hold(t, other, "before "+fault.name)
			}
			primary := n.OwnerOf(t, key)
			replica, err := n.ReplicaOf(Bounded(t), primary)
			Check(t, err)
			fault.begin(t, primary, replica)
			Check(t, n.AwaitPromotion(Bounded(t), replica))
			acknowledged := n.Write(t, key, "after "+fault.name)
			n.Settles(t, key, "after "+fault.name, acknowledged)
			if server := n.Cache.Explain(Bounded(t), key).Link.Server; server != replica.Addr() {
				t.Errorf("covered by the link to %s and not by the one to %s, which was promoted", server, replica.Addr())
			}
			if fault.end != nil {
				fault.end(t, primary)
			}
			Check(t, n.AwaitStable(Bounded(t)))
			n.AwaitLinks(t, 3)
			// The old primary follows now, and what it pushes is nobody's business.
			for i := range 20 {
				value := fmt.Sprint("again ", i)
				acknowledged := n.Write(t, key, value)
				Want(t, n.Cache, key, value, nearcache.Fresh())
				n.Settles(t, key, value, acknowledged)
			}
		})
	}
}

func TestClusterThatIsDownServesWhatItsLinksCover(t *testing.T) {
	t.Parallel()
	// A link that a busy machine loses for a moment would take with it what cannot be read anew.
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1, DetectsFailures: true}, func(options *nearcache.Options) {
		Impatient(options)
		options.MaxStaleness = Endless
	})
	keys := n.KeyOfEach(t)
	for _, key := range keys {
		n.Hold(t, key, "held")
	}
	lost := n.OwnerOf(t, keys[0])
	lost.Kill()
	for _, s := range n.Nodes() {
		if s == lost {
			continue
		}
		Eventually(t, "the cluster is down", func() bool {
			return redistest.InfoField(Text(t, s, "CLUSTER", "INFO"), "cluster_state") == "fail"
		})
	}
	if InLocal(n.Cache, keys[0]) {
		t.Error("L1 serves what no link covers")
	}
	Eventually(t, "L1 serves what a link covers", func() bool { // a fence may take its time, and nothing can be fetched again
		value, err := n.Cache.Get(Bounded(t), keys[1], nearcache.Fresh())
		return err == nil && value == "held"
	})
	if _, err := n.Cache.Get(Bounded(t), keys[1]+"absent"); !errors.Is(err, nearcache.ErrUnavailable) {
		t.Errorf("a miss while the cluster is down: %v", err)
	}
	if health := n.Client.Health(); health.Ready || health.Reason == "" {
		t.Errorf("health is %+v", health)
	}
	Check(t, lost.Restart(Bounded(t)))
	Check(t, n.AwaitStable(Bounded(t)))
	n.AwaitLinks(t, 3)
	for _, key := range keys {
		acknowledged := n.Write(t, key, "again")
		n.Settles(t, key, "again", acknowledged)
	}
}

func TestFollowsReplicasThroughAFailover(t *testing.T) {
	t.Parallel()
	n := startFollowingCluster(t, redistest.ClusterConfig{DetectsFailures: true})
	key := n.KeyOfEach(t)[0]
	n.Hold(t, key, "before")
	primary := n.OwnerOf(t, key)
	replica, err := n.ReplicaOf(Bounded(t), primary)
	Check(t, err)
	Check(t, n.Failover(Bounded(t), replica, ""))
	n.Settles(t, key, "promoted", n.Write(t, key, "promoted"))
	n.AwaitFollowing(t) // the old primary
	n.Settles(t, key, "followed", n.Write(t, key, "followed"))
	replica.Kill()
	Check(t, n.AwaitPromotion(Bounded(t), primary))
	n.Settles(t, key, "killed", n.Write(t, key, "killed"))
	Check(t, replica.Restart(Bounded(t)))
	Check(t, n.AwaitStable(Bounded(t)))
	n.AwaitFollowing(t)
	n.Hold(t, key, "at last")
}

// No replica says that its primary has lost a slot. Beats do, and so L1 does not go on with what nobody announces.
func TestFollowsReplicasWhileSlotsMove(t *testing.T) {
	t.Parallel()
	n := startFollowingCluster(t, redistest.ClusterConfig{})
	keys := n.KeyOfEach(t)
	key := keys[0]
	slot, from, to := n.SlotOf(t, key), n.OwnerOf(t, key), n.OwnerOf(t, keys[1])
	n.Hold(t, key, "before")

	// The old owner drops the key, and not everywhere with a word.
	Check(t, n.StealSlot(Bounded(t), slot, to))
	lost := time.Now()
	Eventually(t, "L1 forgets what was dropped", func() bool {
		began := time.Now()
		value, err := n.Cache.Get(t.Context(), key)
		if err == nil && began.Sub(lost) > nearcache.DefaultMaxStaleness {
			t.Fatalf("%v after the slot was lost a read returned %q", began.Sub(lost), value)
		}
		return errors.Is(err, nearcache.ErrNotFound)
	})
	n.Settles(t, key, "new", n.Write(t, key, "new"))

	// Beats go on although the slot is on the move by which the primary took them.
	beats := n.SlotOfBeats(t, to)
	_, err := n.BeginMigration(Bounded(t), beats, from)
	Check(t, err)
	n.Settles(t, key, "while another moves", n.Write(t, key, "while another moves"))
	n.Hold(t, key, "with beats")
	Check(t, n.MigrateKeys(Bounded(t), beats, to, from))
	Check(t, n.EndMigration(Bounded(t), beats, from))

	// Not the stolen slot: a replica of Redis 7.0 keeps the keys that its primary dropped, refuses them when they return, and is then left.
	n.Hold(t, keys[1], "before it moves")
	Check(t, n.MigrateSlot(Bounded(t), n.SlotOf(t, keys[1]), from))
	n.Settles(t, keys[1], "moved", n.Write(t, keys[1], "moved"))
	n.AwaitFollowing(t)
	n.Hold(t, keys[1], "at last")
}

func TestClusterReplicas(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{}, func(o *nearcache.Options) { o.Redis.ReadNodeSelector = rueidis.PreferReplicaNodeSelector() })
	t.Run("with the least rights", func(t *testing.T) {
		for _, node := range n.Nodes() {
			node.Do(t, "ACL", "SETUSER", "least", "on", ">secret", "~"+Prefix+"*", "resetchannels", "-@all", "+client|tracking", "+role", "+info", "+readonly",
				"+cluster|myid", "+cluster|slots", "+cluster|shards", "+get", "+set", "+del", "+pttl", "+type")
		}
		options := OptionsAt("")
		options.Redis.InitAddress = n.Addresses()
		options.Redis.ReadNodeSelector = rueidis.PreferReplicaNodeSelector()
		options.Redis.Username, options.Redis.Password = "least", "secret"
		client := Open(t, options)
		cache := StringCache(t, client, nil)
		Check(t, cache.Set(Bounded(t), "a", "v"))
		Eventually(t, "all replicas are read", func() bool { return len(client.Stats().Links) == 6 })
		Want(t, cache, "a", "v")
	})
	n.AwaitLinks(t, 6)
	for _, key := range n.KeyOfEach(t) {
		primary := n.OwnerOf(t, key)
		replica, err := n.ReplicaOf(Bounded(t), primary)
		Check(t, err)
		readByReplica := func(value string) {
			t.Helper()
			Eventually(t, "a read asks the replica alone", func() bool {
				n.Write(t, key, value)
				began := time.Now()
				Eventually(t, "the replica is known to have it", func() bool {
					return slices.ContainsFunc(n.Client.Stats().Links, func(l nearcache.LinkStats) bool {
						return l.Server == replica.Addr() && l.Replica && l.Live && time.Now().Add(-l.Staleness).After(began)
					})
				})
				before, atPrimary := fetches(t, replica), fetches(t, primary)
				Want(t, n.Cache, key, value)
				return fetches(t, replica) == before+1 && fetches(t, primary) == atPrimary
			})
		}
		readByReplica("v")
		items, err := n.Cache.GetMany(t.Context(), n.KeyOfEach(t), nearcache.Fresh())
		Check(t, err)
		if items[key] != "v" {
			t.Errorf("%q is %q of several", key, items[key])
		}
		for i := range 50 {
			value := fmt.Sprint(i)
			Check(t, n.Cache.Set(t.Context(), key, value))
			Want(t, n.Cache, key, value)
		}
		Check(t, n.Failover(Bounded(t), replica, ""))
		Check(t, n.AwaitPromotion(Bounded(t), replica))
		Check(t, n.AwaitStable(Bounded(t)))
		n.Settles(t, key, "after", n.Write(t, key, "after"))
		n.AwaitLinks(t, 6)
		primary, replica = replica, primary
		readByReplica("by the other")
	}
	t.Run("while a slot moves", func(t *testing.T) { // of which a replica does not know
		key := n.KeyOfEach(t)[0]
		n.Write(t, key, "moved")
		slot, to := n.SlotOf(t, key), n.OwnerOf(t, n.KeyOfEach(t)[1])
		from, err := n.BeginMigration(Bounded(t), slot, to)
		Check(t, err)
		Check(t, n.MigrateKeys(Bounded(t), slot, from, to))
		began := time.Now()
		Eventually(t, "the replicas have what happened", func() bool {
			return !slices.ContainsFunc(n.Client.Stats().Links, func(l nearcache.LinkStats) bool {
				return l.Replica && !time.Now().Add(-l.Staleness).After(began)
			})
		})
		Want(t, n.Cache, key, "moved")
		items, err := n.Cache.GetMany(t.Context(), []string{key})
		Check(t, err)
		if items[key] != "moved" {
			t.Errorf("%q is %q of several", key, items[key])
		}
		Check(t, n.EndMigration(Bounded(t), slot, to))
		n.Settles(t, key, "after", n.Write(t, key, "after"))
	})
}
