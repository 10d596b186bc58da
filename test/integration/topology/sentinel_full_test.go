//go:build full

package topology_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A primary that dies is replaced once the sentinels agree that it is down; until then nothing is served from L1.
func TestSentinelFailoverOfADeadPrimary(t *testing.T) {
	t.Parallel()
	n := startSentinel(t, redistest.SentinelConfig{DetectsFailures: true})
	n.hold(t, "k", "before")
	old := n.primary(t)
	old.Kill()
	Eventually(t, "the link is known to be down", func() bool { return !n.client.Health().Ready })
	if _, err := n.cache.Get(t.Context(), "k"); err == nil {
		t.Error("a value was served while nobody could tell whether it still holds")
	}
	Check(t, n.AwaitPrimaryOtherThan(t.Context(), old))
	n.lives(t)
}

// keepPrimary has a server that is replaced go on as a primary, with its clients, as one does that is cut off from the sentinels.
func keepPrimary(t *testing.T, s *redistest.Server) {
	t.Helper()
	s.Do(t, "ACL", "SETUSER", redistest.AdminUser, "-slaveof", "-replicaof", "-client|kill") // the user of the sentinels
}

// A primary that was replaced and does not know goes on taking writes and announcing them. It is not believed.
func TestSentinelFailoverOfAPrimaryThatDoesNotKnow(t *testing.T) {
	t.Parallel()
	n := startSentinel(t, redistest.SentinelConfig{})
	n.hold(t, "k", "before")
	old := n.primary(t)
	keepPrimary(t, old)
	Check(t, n.Failover(t.Context()))
	old.Do(t, "SET", Prefix+"k", "written to the old primary")
	n.hold(t, "k", "after")
	if role, err := old.Command(t.Context(), "ROLE").ToArray(); err != nil {
		t.Error(err)
	} else if name, _ := role[0].ToString(); name != "master" {
		t.Errorf("the old primary is a %s: it was to go on as before", name)
	}
	old.Do(t, "SET", Prefix+"k", "written to the old primary again")
	n.lives(t)
}

// A primary is killed, replaced, and back with old data. Nobody reads from it who has been told of its successor, even while there is no link to that one.
func TestSentinelFailoverOfAPrimaryThatComesBack(t *testing.T) {
	t.Parallel()
	n := &sentinelNode{Sentinel: redistest.StartSentinel(t, redistest.SentinelConfig{DetectsFailures: true})}
	options := sentinelOptions(n.Sentinel)
	options.Redis.Sentinel.TopologyRefreshInterval, options.Redis.ConnWriteTimeout = time.Hour, time.Minute // rueidis hears of nothing once its sentinel hangs
	n.client = Open(t, options)
	n.cache = StringCache(t, n.client, nil)
	n.hold(t, "k", "before")
	old := n.primary(t)
	next := n.Servers[slices.IndexFunc(n.Servers, func(s *redistest.Server) bool { return s != old })]
	next.Do(t, "ACL", "SETUSER", "default", "-client|tracking")
	old.Do(t, "SAVE")
	n.write(t, "k", "after")
	Eventually(t, "the replica has the write", func() bool {
		got, err := next.Command(t.Context(), "GET", Prefix+"k").ToString()
		return err == nil && got == "after"
	})
	Check(t, n.Sentinels[0].Pause())
	old.Kill()
	Eventually(t, "the node is told of the next primary", func() bool {
		links := n.client.Stats().Links
		return len(links) == 1 && links[0].Server == next.Addr()
	})
	Check(t, old.Restart(Bounded(t)))
	if got, err := old.Command(t.Context(), "GET", Prefix+"k").ToString(); err != nil || got != "before" {
		t.Fatalf("the old primary is back with %q, %v", got, err)
	}
	Eventually(t, "the next primary is read", func() bool {
		got, err := n.cache.Get(t.Context(), "k")
		if got == "before" {
			t.Fatal("the old primary is read")
		}
		return err == nil && got == "after"
	})
	Check(t, n.Sentinels[0].Resume())
}

// Nobody tells of the failover: no sentinel, no connection that ends, and no role.
func TestSentinelFailoverThatNobodyTellsOf(t *testing.T) {
	t.Parallel()
	n := &sentinelNode{Sentinel: redistest.StartSentinel(t, redistest.SentinelConfig{})}
	for _, watcher := range n.Sentinels {
		watcher.Do(t, "ACL", "SETUSER", "default", "-subscribe")
	}
	n.client = Open(t, sentinelOptions(n.Sentinel))
	n.cache = StringCache(t, n.client, nil)
	n.hold(t, "k", "before")
	keepPrimary(t, n.primary(t))
	Check(t, n.Failover(t.Context()))
	n.hold(t, "k", "after")
	n.lives(t)
}

// The other sentinels are found through the first, which may go, by a user with the least rights.
func TestSentinelsAreFound(t *testing.T) {
	t.Parallel()
	n := &sentinelNode{Sentinel: redistest.StartSentinel(t, redistest.SentinelConfig{})}
	for _, watcher := range n.Sentinels {
		watcher.Do(t, "ACL", "SETUSER", "least", "on", ">secret", "allchannels", "-@all", "+sentinel|get-master-addr-by-name", "+sentinel|master",
			"+sentinel|sentinels", "+subscribe", "+unsubscribe", "+ping")
	}
	options := sentinelOptions(n.Sentinel)
	options.Redis.Sentinel.Username, options.Redis.Sentinel.Password = "least", "secret"
	options.Redis.InitAddress = n.Addresses()[2:]
	n.client = Open(t, options)
	n.cache = StringCache(t, n.client, nil)
	n.Sentinels[2].Kill()
	old := n.primary(t)
	keepPrimary(t, old)
	Check(t, n.Failover(t.Context()))
	n.hold(t, "k", "after")
}

// A user without the right to track is degraded behind sentinels as anywhere else, stays so on the next primary, and is no more once it has it.
func TestSentinelDegraded(t *testing.T) {
	t.Parallel()
	n := &sentinelNode{Sentinel: redistest.StartSentinel(t, redistest.SentinelConfig{
		Server: redistest.Config{Users: []string{"poor on >secret ~* &* +@all -client"}},
	})}
	options := sentinelOptions(n.Sentinel)
	options.Redis.Username, options.Redis.Password = "poor", "secret"
	Degrading(&options, time.Minute)
	n.client = Open(t, options)
	n.cache = StringCache(t, n.client, nil)
	AwaitMode(t, n.client, nearcache.ModeTTL)
	old := n.primary(t)
	Check(t, n.Failover(t.Context()))
	Eventually(t, "the link is to the new primary", func() bool {
		links := n.client.Stats().Links
		return len(links) == 1 && links[0].Server != old.Addr()
	})
	AwaitMode(t, n.client, nearcache.ModeTTL)
	n.write(t, "k", "v")
	Want(t, n.cache, "k", "v", nearcache.Fresh())
	for _, s := range n.Servers {
		s.Do(t, "ACL", "SETUSER", "poor", "+client")
	}
	AwaitMode(t, n.client, nearcache.ModeTracking)
	n.lives(t)
}

// Two servers change roles, and no sentinel tells of it. No connection to the demoted one answers what has to be newer, whichever client it belongs to.
func TestSentinelsAwayDuringAFailover(t *testing.T) {
	t.Parallel()
	n := &sentinelNode{Sentinel: redistest.StartSentinel(t, redistest.SentinelConfig{})}
	options := sentinelOptions(n.Sentinel)
	options.RemoteTimeout = 2 * time.Second // after which each of five reads fails
	options.Redis.RetryDelay = FewRetries
	n.client = Open(t, options)
	n.cache = StringCache(t, n.client, nil)
	wrapped, err := n.client.Rueidis()
	Check(t, err)
	n.hold(t, "k", "before")
	old := n.primary(t)
	next := n.Servers[slices.IndexFunc(n.Servers, func(s *redistest.Server) bool { return s != old })]
	for _, watcher := range n.Sentinels {
		watcher.Kill()
	}
	next.Do(t, "REPLICAOF", "NO", "ONE")
	Demote(t, old)
	next.Do(t, "SET", Prefix+"k", "after")
	reads := map[string]func(...nearcache.ReadOption) (string, error){
		"Get": func(options ...nearcache.ReadOption) (string, error) { return n.cache.Get(Bounded(t), "k", options...) },
		"GetMany": func(options ...nearcache.ReadOption) (string, error) {
			items, err := n.cache.GetMany(Bounded(t), []string{"k"}, options...)
			return items["k"], err
		},
		"DoCache": func(...nearcache.ReadOption) (string, error) {
			return wrapped.DoCache(Bounded(t), wrapped.B().Get().Key(Prefix+"k").Cache(), time.Hour).ToString()
		},
	}
	for _, name := range []string{"Get", "GetMany"} {
		if got, err := reads[name](nearcache.Fresh()); err == nil {
			t.Errorf("%s, Fresh: %q", name, got)
		}
	}
	AwaitDown(t, n.client)
	AwaitPast(time.Now().Add(nearcache.DefaultMaxStaleness))
	for name, read := range reads {
		if got, err := read(); err == nil {
			t.Errorf("%s, past the bound: %q", name, got)
		}
	}
}

func TestSentinelFailoverWithFollowedReplicas(t *testing.T) {
	t.Parallel()
	n := &sentinelNode{Sentinel: redistest.StartSentinel(t, redistest.SentinelConfig{Replicas: 2})}
	options := sentinelOptions(n.Sentinel)
	options.FollowReplicas = true
	n.client = Open(t, options)
	n.cache = StringCache(t, n.client, nil)
	following := func() bool { return n.client.Stats().Link.Follows != "" }
	Eventually(t, "a replica is followed", following)
	n.hold(t, "k", "before")
	Check(t, n.Failover(t.Context()))
	n.hold(t, "k", "after")
	Eventually(t, "a replica is followed", following)
	n.lives(t)
}

func TestSentinelReplicas(t *testing.T) {
	t.Parallel()
	sentinel := redistest.StartSentinel(t, redistest.SentinelConfig{})
	options := sentinelOptions(sentinel)
	options.Redis.ReadNodeSelector = rueidis.PreferReplicaNodeSelector()
	for _, watcher := range sentinel.Sentinels {
		watcher.Do(t, "ACL", "SETUSER", "least", "on", ">secret", "allchannels", "-@all", "+sentinel|get-master-addr-by-name", "+sentinel|master",
			"+sentinel|sentinels", "+sentinel|replicas", "+subscribe", "+unsubscribe", "+ping")
	}
	options.Redis.Sentinel.Username, options.Redis.Sentinel.Password = "least", "secret"
	n := &sentinelNode{Sentinel: sentinel, client: Open(t, options)}
	n.cache = StringCache(t, n.client, nil)
	reader := func() (address string) {
		Eventually(t, "the replica is read", func() bool {
			links := n.client.Stats().Links
			address = links[len(links)-1].Server
			return len(links) == 2 && links[1].Replica && links[1].Live && links[0].Server == n.primary(t).Addr()
		})
		return address
	}
	before := reader()
	n.write(t, "k", "v")
	Eventually(t, "it is read", func() bool {
		got, err := n.cache.Get(t.Context(), "k")
		return err == nil && got == "v"
	})
	old := n.primary(t)
	Check(t, n.Failover(t.Context()))
	if after := reader(); after != old.Addr() || after == before {
		t.Errorf("%s is read, and %s was the primary", after, old.Addr())
	}
	n.write(t, "k", "after")
	Want(t, n.cache, "k", "after", nearcache.Fresh())
	for i := range 50 {
		value := fmt.Sprint(i)
		Check(t, n.cache.Set(t.Context(), "k", value))
		Want(t, n.cache, "k", value)
	}
}
