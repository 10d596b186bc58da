package topology_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/touch"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// When the node that writes the beats is gone, another one does.
func TestAnotherNodeTakesOverTheReplicaHeartbeats(t *testing.T) {
	t.Parallel()
	var options nearcache.Options
	n := StartFollowing(t, 1, func(_ *Replicated, o *nearcache.Options) { options = *o })
	term := func() string {
		run := redistest.InfoField(Text(t, n.Replicas[0], "INFO", "server"), "run_id")
		holder, _ := Stored(t, n.Primary, "nearcache:beat."+n.Replicas[0].Addr()+":"+run[:16])
		return holder
	}
	before := ""
	Eventually(t, "beats are written", func() bool { before = term(); return before != "" })

	// The term is known to be the first node's, because the second one opens only now. After a stall it may take over early.
	second := &Replicated{Primary: n.Primary, Replicas: n.Replicas, Client: Open(t, options)}
	second.Cache = StringCache(t, second.Client, nil)
	second.AwaitFollowing(t)
	Eventually(t, "two nodes share the work for all nodes", func() bool {
		_, nodes, err := askEviction(t.Context(), second.Client)
		Check(t, err)
		return nodes >= 2
	})
	Check(t, n.Client.Close(Bounded(t)))
	closed := time.Now()
	Eventually(t, "another node writes beats", func() bool { now := term(); return now != "" && now != before })
	Eventually(t, "the replica confirms an instant after the first node has gone", func() bool {
		now, link := time.Now(), second.Client.Stats().Link
		return link.Follows != "" && link.Live && now.Add(-link.Staleness).After(closed)
	})
	second.Settles(t, "k", "v", second.Write(t, "k", "v"))
}

// Only a server that evicts by use is told, and each node knows with how many it shares the work.
func TestNodeLearnsTheEvictionPolicyAndTheFleetSize(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	Open(t, OptionsFor(server))
	Open(t, OptionsFor(server))
	for _, test := range []struct {
		memory, policy string
		byUse          bool
	}{
		{"0", "allkeys-lru", false},
		{"100mb", "noeviction", false},
		{"100mb", "allkeys-random", false},
		{"100mb", "volatile-ttl", false},
		{"100mb", "volatile-lru", true},
		{"100mb", "allkeys-lru", true},
		{"100mb", "allkeys-lfu", true},
	} {
		server.Do(t, "CONFIG", "SET", "maxmemory", test.memory)
		server.Do(t, "CONFIG", "SET", "maxmemory-policy", test.policy)
		if byUse, _, err := askEviction(t.Context(), client); err != nil || byUse != test.byUse {
			t.Errorf("maxmemory %s, %s: by use %t, %v", test.memory, test.policy, byUse, err)
		}
	}
	Eventually(t, "three nodes share the work", func() bool { // the proof at Open has a link of its own, which may be on its way out
		_, nodes, err := askEviction(t.Context(), client)
		Check(t, err)
		return nodes == 3
	})
}

// Redis's count of tracking clients misses these nodes. If each believed itself alone, it would report every hit.
func TestNodesWithoutTrackingCountTheirFleet(t *testing.T) {
	t.Parallel()
	wantFleet := func(t *testing.T, open func() *nearcache.Client) {
		const fleet = 4
		var client *nearcache.Client
		for range fleet {
			client = open()
			Want(t, StringCache(t, client, Always("v")), "k", "v")
		}
		_, nodes, err := askEviction(t.Context(), client)
		if err != nil || nodes < fleet {
			t.Errorf("a node counts %d of %d nodes: %v", nodes, fleet, err)
		}
	}
	t.Run("RequireBus beside a client that tracks", func(t *testing.T) {
		server := redistest.Start(t, redistest.Config{})
		Open(t, OptionsFor(server))
		wantFleet(t, func() *nearcache.Client { return openOnStreams(t, []string{server.Addr()}) })
	})
	t.Run("Degrade", func(t *testing.T) {
		server := redistest.Start(t, redistest.Config{})
		server.Do(t, "ACL", "SETUSER", "default", "-client")
		options := OptionsFor(server)
		Degrading(&options, time.Second)
		wantFleet(t, func() *nearcache.Client { return Open(t, options) })
	})
}

// The victim of counting connections: a bus node takes other programs' connections for nodes, and so reports its hits
// less often. It must count at most 32, or Redis would evict its hot keys. A node that tracks must count none.
func TestOnlyNodesWithoutTrackingCountOtherPrograms(t *testing.T) {
	t.Parallel()
	const otherPrograms = 50
	server := redistest.Start(t, redistest.Config{})
	for range otherPrograms {
		server.Client(t)
	}
	tracks, onBus := Open(t, OptionsFor(server)), openOnStreams(t, []string{server.Addr()})
	countOf := func(client *nearcache.Client) int {
		_, nodes, err := askEviction(t.Context(), client)
		Check(t, err)
		return nodes
	}
	if nodes := countOf(onBus); nodes != 32 {
		t.Errorf("the bus node counts %d nodes beside %d other programs", nodes, otherPrograms)
	}
	Eventually(t, "the node that tracks counts only itself", func() bool { return countOf(tracks) == 1 })
}

// FollowReplicas is for large fleets, so its count of connections has no limit.
func TestFollowersCountAllConnections(t *testing.T) {
	t.Parallel()
	const connections = 50
	n := StartFollowing(t, 1, nil)
	for range connections {
		n.Primary.Client(t)
	}
	if _, nodes, err := askEviction(t.Context(), n.Client); err != nil || nodes <= connections {
		t.Errorf("the node counts %d nodes beside %d connections: %v", nodes, connections, err)
	}
}

// askEviction asks a client's first server how it evicts, and how many nodes follow it.
func askEviction(ctx context.Context, c *nearcache.Client) (byUse bool, nodes int, err error) {
	answer, ok := touch.AskPolicy(ctx, extension.NodeOf(c).Servers.All()[0])
	if !ok {
		err = errors.New("no answer")
	}
	return answer.ByUse, answer.Nodes, err
}
