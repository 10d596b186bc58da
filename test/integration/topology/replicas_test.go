package topology_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// fetches is how many values a server was asked for, by cache reads of one key and of several.
func fetches(t *testing.T, s *redistest.Server) int { return Calls(t, s, "get") + Calls(t, s, "mget") }

func impatient(_ *Replicated, options *nearcache.Options) { Impatient(options) }

// awaitReplicaReads waits until a read of a new key leaves the primary alone. A read that follows a late heartbeat asks the primary.
func awaitReplicaReads(t *testing.T, n *Replicated) {
	t.Helper()
	written := 0
	Eventually(t, "the replica that has caught up is read", func() bool {
		written++
		key, before := fmt.Sprint("new", written), fetches(t, n.Primary)
		n.Write(t, key, "v")
		n.AwaitPosition(t)
		Want(t, n.Cache, key, "v")
		return fetches(t, n.Primary) == before
	})
}

func TestReadsFromReplica(t *testing.T) {
	t.Parallel()
	n := StartReplicated(t, 1, nil)
	replica := n.Replicas[0]
	keys := make([]string, 50)
	attempts := 0
	// On a machine that is busy with something else a replica may be heard of too late to be read. Then its primary is asked.
	Eventually(t, "nobody but the replica is asked", func() bool {
		attempts++
		for i := range keys {
			keys[i] = fmt.Sprint(attempts, "k", i)
			n.Write(t, keys[i], "v")
		}
		// What is new must have come to the replica for a read that wants no less.
		n.AwaitPosition(t)
		ofPrimary, ofReplica := fetches(t, n.Primary), fetches(t, replica)
		for _, key := range keys[:25] {
			Want(t, n.Cache, key, "v")
		}
		items, err := n.Cache.GetMany(t.Context(), keys[25:])
		Check(t, err)
		if len(items) != 25 {
			t.Errorf("%d items of 25", len(items))
		}
		if _, err := n.Cache.Get(t.Context(), fmt.Sprint(attempts, "absent")); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("a key that is not there: %v", err)
		}
		return fetches(t, n.Primary) == ofPrimary && fetches(t, replica) >= ofReplica+27
	})
	Warm(t, n.Cache, keys[0], "v")
	Want(t, n.Cache, keys[0], "v", nearcache.Fresh())
	n.Settles(t, keys[0], "changed", n.Write(t, keys[0], "changed"))
	for i := range 25 {
		value := fmt.Sprint("own ", i)
		Check(t, n.Cache.Set(t.Context(), "own", value))
		Want(t, n.Cache, "own", value)
		value = fmt.Sprint("outside ", i)
		n.Write(t, "own", value)
		Want(t, n.Cache, "own", value, nearcache.Fresh())
		Want(t, n.Cache, "own", value) // what was read once does not become older
	}
	n.Primary.Do(t, "FLUSHALL")
	Check(t, n.Client.Fence(t.Context()))
	if got, err := n.Cache.Get(t.Context(), keys[0]); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("after FLUSHALL: %q, %v", got, err)
	}
}

// A replica that applies nothing any more is read for as long as what it has is new enough, and then its primary is.
func TestReplicaBehind(t *testing.T) {
	t.Parallel()
	n := StartReplicated(t, 1, impatient)
	for _, key := range []string{"a", "b", "c", "own", "fresh"} {
		n.Write(t, key, "old")
	}
	n.AwaitPosition(t)
	for _, key := range []string{"a", "b", "own", "fresh"} {
		Warm(t, n.Cache, key, "old")
	}
	n.Stream.Hold(DataReplies)
	Check(t, n.Cache.Set(t.Context(), "own", "new"))
	Want(t, n.Cache, "own", "new")
	n.Write(t, "fresh", "new")
	Want(t, n.Cache, "fresh", "new", nearcache.Fresh())
	Want(t, n.Cache, "fresh", "new")
	n.Settles(t, "a", "new", n.Write(t, "a", "new"))
	acknowledged := n.Write(t, "b", "new")
	n.Write(t, "c", "new")
	n.Write(t, "d", "new")
	Eventually(t, "several are as new as each alone", func() bool {
		began := time.Now()
		items, err := n.Cache.GetMany(t.Context(), []string{"b", "c", "d"})
		Check(t, err)
		all := items["b"] == "new" && items["c"] == "new" && items["d"] == "new"
		if !all && began.Sub(acknowledged) > nearcache.DefaultMaxStaleness {
			t.Fatalf("%v after they were written: %v", began.Sub(acknowledged), items)
		}
		return all
	})
	n.Write(t, "a", "newer")
	Check(t, n.Client.Fence(t.Context()))
	Want(t, n.Cache, "a", "newer")
	if !n.Client.Health().Ready {
		t.Error("a replica that is behind makes the node not ready")
	}
	n.Stream.Release(DataReplies)
	n.AwaitReplica(t)
	awaitReplicaReads(t, n)
}

// What is written before a fence is read after it, also where a replica is new enough for the staleness bound and has
// not applied it.
func TestFenceRefusesAReplicaThatIsBehind(t *testing.T) {
	t.Parallel()
	n := StartReplicated(t, 1, func(_ *Replicated, o *nearcache.Options) {
		Impatient(o)
		o.MaxStaleness = Endless
	})
	var keys []string
	for i := range 20 {
		keys = append(keys, fmt.Sprint("k", i))
		n.Write(t, keys[i], "old")
	}
	n.AwaitPosition(t)
	for _, key := range keys[:10] {
		Warm(t, n.Cache, key, "old")
	}
	n.Stream.Hold(DataReplies)
	SetAll(t, n.Primary, Numbered(Prefix+"k", len(keys)), func(int) string { return "new" }) // at once: the replica is suspended after RemoteTimeout
	Want(t, n.Cache, keys[19], "old")                                                        // by the replica
	Check(t, n.Client.Fence(t.Context()))
	for _, key := range keys {
		Want(t, n.Cache, key, "new")
	}
	n.Stream.Release(DataReplies)
	n.AwaitPosition(t)
}

// A replica that is promoted, and made a replica again, is read when it has everything, and nothing that it held on its own.
func TestReplicaResynchronised(t *testing.T) {
	t.Parallel()
	n := StartReplicated(t, 1, nil)
	replica := n.Replicas[0]
	n.Write(t, "k", "v")
	n.AwaitPosition(t)
	Warm(t, n.Cache, "k", "v")
	replica.Do(t, "REPLICAOF", "NO", "ONE")
	replica.Do(t, "SET", Prefix+"k", "its own")
	n.AwaitNoReplica(t)
	Want(t, n.Cache, "k", "v")
	n.Write(t, "k", "after")
	Follow(t, replica, n.Primary.Addr())
	n.AwaitReplica(t)
	awaitReplicaReads(t, n)
	n.Settles(t, "k", "after", time.Now())
}

// A replica that is made one of another primary holds what is none of ours.
func TestReplicaOfAnother(t *testing.T) {
	t.Parallel()
	n := StartReplicated(t, 1, nil)
	n.Write(t, "k", "v")
	n.AwaitPosition(t)
	Warm(t, n.Cache, "k", "v")
	other := redistest.Start(t, redistest.Config{Settings: []string{"repl-diskless-sync-delay 0"}})
	other.Do(t, "SET", Prefix+"k", strings.Repeat("another's ", 5000)) // so that its history is longer
	n.Replicas[0].Do(t, "REPLICAOF", "127.0.0.1", fmt.Sprint(other.Port()))
	Check(t, n.Replicas[0].AwaitInSync(Bounded(t)))
	n.AwaitNoReplica(t)
	for i := range 20 {
		value := fmt.Sprint("v", i)
		n.Settles(t, "k", value, n.Write(t, "k", value))
	}
	if _, ok := n.Reader(); ok {
		t.Error("it is read")
	}
	Want(t, n.Cache, "k", "v19", nearcache.Fresh())
}

func TestReplicaThatDies(t *testing.T) {
	t.Parallel()
	n := StartReplicated(t, 2, impatient)
	n.Write(t, "k", "v")
	n.AwaitPosition(t)
	Warm(t, n.Cache, "k", "v")
	first := n.AwaitReplica(t)
	at := slices.IndexFunc(n.Replicas, func(s *redistest.Server) bool { return s.Addr() == first })
	n.Replicas[at].Kill()
	n.Settles(t, "k", "after", n.Write(t, "k", "after")) // at once, and not after a timeout
	Eventually(t, "the other replica is read", func() bool {
		address, ok := n.Reader()
		return ok && address != first
	})
	n.Replicas[1-at].Kill()
	n.Settles(t, "k", "without", n.Write(t, "k", "without"))
	Want(t, n.Cache, "k", "without", nearcache.Fresh())
	Check(t, n.Replicas[at].Restart(Bounded(t)))
	Eventually(t, "the one that came back is read", func() bool {
		address, ok := n.Reader()
		return ok && address == first
	})
	n.Settles(t, "k", "at last", n.Write(t, "k", "at last"))
}

// A replica that does not announce what is written at the primary is not read.
func TestReplicaHasToProveItself(t *testing.T) {
	t.Parallel()
	var log Logbook
	n := PrepareReplicated(t, 1, func(n *Replicated, o *nearcache.Options) {
		Impatient(o)
		o.Logger = log.Logger()
		n.Stream.Hold(DataReplies)
	})
	Eventually(t, "the log says so", func() bool {
		return log.Messages(t)["nearcache: a replica cannot be used, and another server is; will try again"] > 0
	})
	if links := n.Client.Stats().Links; len(links) != 1 {
		t.Errorf("it is read: %+v", links)
	}
	n.Settles(t, "k", "v", n.Write(t, "k", "v"))
	n.Stream.Release(DataReplies)
	n.AwaitReplica(t)
}

// The selector is told the addresses and, where the server knows it, the zone, and may choose the primary.
func TestSelectorOfReplicas(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Config{})
	replica := redistest.StartReplica(t, primary, redistest.Config{})
	zone := "here"
	if err := replica.Command(t.Context(), "CONFIG", "SET", "availability-zone", zone).Error(); err != nil {
		zone = "" // only Valkey has any
	}
	told := make(chan []rueidis.NodeInfo, 100)
	options := OptionsAt(primary.Addr())
	options.Redis.Standalone.ReplicaAddress = []string{replica.Addr()}
	options.Redis.EnableReplicaAZInfo = true
	options.Redis.ReadNodeSelector = func(_ uint16, nodes []rueidis.NodeInfo) int {
		select {
		case told <- slices.Clone(nodes):
		default:
		}
		return 0
	}
	client := Open(t, options)
	nodes := Receive(t, "the selector is asked", told)
	if len(nodes) != 2 || nodes[0].Addr != primary.Addr() || nodes[1].Addr != replica.Addr() || nodes[1].AZ != zone || nodes[0].AZ != "" {
		t.Errorf("the selector is told of %+v", nodes)
	}
	cache := StringCache(t, client, nil)
	Check(t, cache.Set(t.Context(), "k", "v"))
	Want(t, cache, "k", "v")
	if links := client.Stats().Links; len(links) != 1 || fetches(t, replica) != 0 {
		t.Errorf("the replica is read, and was not chosen: %+v", links)
	}
}
