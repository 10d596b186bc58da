package harness

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// StartFollowing returns when a replica tells the node what changes, and the primary has no followers.
func StartFollowing(t *testing.T, replicas int, adjust func(*Replicated, *nearcache.Options)) *Replicated {
	t.Helper()
	n := PrepareReplicated(t, replicas, func(n *Replicated, o *nearcache.Options) {
		o.Redis.ReadNodeSelector = nil
		o.FollowReplicas = true
		if adjust != nil {
			adjust(n, o)
		}
	})
	n.AwaitFollowing(t)
	Eventually(t, "nobody follows the primary", func() bool { return Followers(t, n.Primary) == 0 })
	return n
}

// Followers is how many connections a server tells what changes.
func Followers(t *testing.T, s *redistest.Server) (n int) {
	t.Helper()
	list, err := s.Command(t.Context(), "CLIENT", "LIST").ToString()
	Check(t, err)
	for line := range strings.Lines(list) {
		for field := range strings.FieldsSeq(line) {
			if flags, ok := strings.CutPrefix(field, "flags="); ok && strings.Contains(flags, "t") {
				n++
			}
		}
	}
	return n
}

// Follows returns the address of the replica that the node follows, or "".
func (n *Replicated) Follows() string { return n.Client.Stats().Link.Follows }

// AwaitFollowing waits until the node follows a replica.
func (n *Replicated) AwaitFollowing(t *testing.T) (address string) {
	t.Helper()
	Eventually(t, "a replica is followed", func() bool {
		address = n.Follows()
		return address != ""
	})
	return address
}

// Followed returns which replica is followed.
func (n *Replicated) Followed(t *testing.T) int {
	t.Helper()
	address := n.AwaitFollowing(t)
	for i, s := range n.Replicas {
		if s.Addr() == address {
			return i
		}
	}
	t.Fatalf("%s is followed, and no replica", address)
	return 0
}

// Replicated is a node that reads from replicas of one server.
type Replicated struct {
	Primary  *redistest.Server
	Replicas []*redistest.Server
	Stream   *Proxy // what the first replica follows its primary through
	Client   *nearcache.Client
	Cache    *nearcache.Cache[string]
}

// StartReplicated returns when a replica is read.
func StartReplicated(t *testing.T, replicas int, adjust func(*Replicated, *nearcache.Options)) *Replicated {
	t.Helper()
	n := PrepareReplicated(t, replicas, adjust)
	n.AwaitReplica(t)
	return n
}

// PrepareReplicated is StartReplicated without the wait.
func PrepareReplicated(t *testing.T, replicas int, adjust func(*Replicated, *nearcache.Options)) *Replicated {
	t.Helper()
	n := &Replicated{Primary: redistest.Start(t, redistest.Config{Settings: []string{"repl-diskless-sync-delay 0"}})}
	options := OptionsAt(n.Primary.Addr())
	options.Redis.ReadNodeSelector = rueidis.PreferReplicaNodeSelector()
	for range replicas {
		replica := redistest.StartReplica(t, n.Primary, redistest.Config{})
		n.Replicas = append(n.Replicas, replica)
		options.Redis.Standalone.ReplicaAddress = append(options.Redis.Standalone.ReplicaAddress, replica.Addr())
	}
	n.Stream = StartProxy(t, n.Primary)
	Follow(t, n.Replicas[0], n.Stream.Addr())
	if adjust != nil {
		adjust(n, &options)
	}
	n.Client = Open(t, options)
	n.Cache = StringCache(t, n.Client, nil)
	return n
}

// Follow has a server replicate the one at an address.
func Follow(t *testing.T, s *redistest.Server, address string) {
	t.Helper()
	host, port, err := net.SplitHostPort(address)
	Check(t, err)
	s.Do(t, "REPLICAOF", host, port)
	Check(t, s.AwaitInSync(Bounded(t)))
}

// Reader returns the replica that is read; ok if it is known how far behind it is.
func (n *Replicated) Reader() (address string, ok bool) {
	links := n.Client.Stats().Links
	last := links[len(links)-1]
	return last.Server, last.Replica && last.Live
}

// AwaitReplica waits until the node reads from a replica.
func (n *Replicated) AwaitReplica(t *testing.T) (address string) {
	t.Helper()
	Eventually(t, "a replica is read", func() (ok bool) {
		address, ok = n.Reader()
		return ok
	})
	return address
}

// AwaitNoReplica waits until the node reads from no replica.
func (n *Replicated) AwaitNoReplica(t *testing.T) {
	t.Helper()
	Eventually(t, "no replica is read", func() bool {
		_, ok := n.Reader()
		return !ok
	})
}

// Write writes a key at the primary, as another program would.
func (n *Replicated) Write(t *testing.T, key, value string) (acknowledged time.Time) {
	t.Helper()
	n.Primary.Do(t, "SET", Prefix+key, value)
	return time.Now()
}

// Settles reads until the value comes, and fails if a read that began more than MaxStaleness after the write was acknowledged returns another one.
func (n *Replicated) Settles(t *testing.T, key, value string, acknowledged time.Time) {
	t.Helper()
	Eventually(t, fmt.Sprintf("%q is read", value), func() bool {
		began := time.Now()
		got, err := n.Cache.Get(t.Context(), key)
		if (err != nil || got != value) && began.Sub(acknowledged) > nearcache.DefaultMaxStaleness {
			t.Fatalf("%v after %q was acknowledged a read returned %q, %v", began.Sub(acknowledged), value, got, err)
		}
		return err == nil && got == value
	})
}

// AwaitPosition waits until everything that was written before is known to have come to the replica.
func (n *Replicated) AwaitPosition(t *testing.T) {
	t.Helper()
	began := time.Now()
	Eventually(t, "the replica is known to have everything", func() bool {
		links := n.Client.Stats().Links
		last := links[len(links)-1]
		return last.Replica && last.Live && time.Now().Add(-last.Staleness).After(began)
	})
}
