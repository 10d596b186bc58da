package topology_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestFollowsReplica(t *testing.T) {
	t.Parallel()
	n := StartFollowing(t, 2, nil)
	for i := range 10 {
		value := fmt.Sprint("v", i)
		n.Settles(t, "k", value, n.Write(t, "k", value))
	}
	Warm(t, n.Cache, "k", "v9")
	Check(t, n.Cache.Set(t.Context(), "k", "own"))
	Want(t, n.Cache, "k", "own")
	n.Write(t, "k", "fresh")
	Want(t, n.Cache, "k", "fresh", nearcache.Fresh())
	n.Write(t, "k", "fenced")
	Check(t, n.Client.Fence(t.Context()))
	Want(t, n.Cache, "k", "fenced")
	if health := n.Client.Health(); !health.Ready || time.Since(health.Since) > time.Minute {
		t.Errorf("%+v", health)
	}
}

// A replica that applies nothing any more costs reads at the primary, and then the node follows the primary until the replica has caught up.
func TestFollowedReplicaThatLags(t *testing.T) {
	t.Parallel()
	n := StartFollowing(t, 1, impatient)
	n.Write(t, "k", "old")
	Warm(t, n.Cache, "k", "old")
	n.Stream.Hold(DataReplies)
	acknowledged := n.Write(t, "k", "new")
	Want(t, n.Cache, "k", "new", nearcache.Fresh())
	n.Settles(t, "k", "new", acknowledged)
	Eventually(t, "the primary is followed", func() bool { return n.Follows() == "" && n.Client.Health().Ready })
	n.Settles(t, "k", "newer", n.Write(t, "k", "newer"))
	Warm(t, n.Cache, "k", "newer")
	n.Stream.Release(DataReplies)
	n.AwaitFollowing(t)
	n.Settles(t, "k", "at last", n.Write(t, "k", "at last"))
}

// A write that the replica has skipped, because it was synchronised anew, is announced by the push that everything may have changed.
func TestFollowedReplicaResynchronised(t *testing.T) {
	t.Parallel()
	for _, loading := range []string{"disabled", "swapdb"} {
		t.Run(loading, func(t *testing.T) {
			t.Parallel()
			n := StartFollowing(t, 1, func(n *Replicated, _ *nearcache.Options) {
				n.Replicas[0].Do(t, "CONFIG", "SET", "repl-diskless-load", loading)
			})
			for round := range 3 {
				old, next := fmt.Sprint("old", round), fmt.Sprint("new", round)
				n.Settles(t, "k", old, n.Write(t, "k", old))
				Warm(t, n.Cache, "k", old)
				before := Text(t, n.Primary, "INFO", "stats")
				n.Stream.Hold(DataReplies)
				acknowledged := n.Write(t, "k", next)
				n.Primary.Do(t, "DEBUG", "CHANGE-REPL-ID")
				n.Stream.Cut(func(bool) bool { return true })
				n.Stream.Release(DataReplies)
				n.Settles(t, "k", next, acknowledged)
				Eventually(t, "the replica was synchronised fully", func() bool {
					return redistest.InfoField(Text(t, n.Primary, "INFO", "stats"), "sync_full") != redistest.InfoField(before, "sync_full")
				})
				n.AwaitFollowing(t)
				n.Settles(t, "k", next, acknowledged)
			}
		})
	}
}

// atPrimary lets a test refuse new connections to the primary, and counts who asks for one.
type atPrimary struct {
	refuse atomic.Bool
	asked  atomic.Int64
}

func (a *atPrimary) watch(n *Replicated, o *nearcache.Options) {
	o.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
		if address == n.Primary.Addr() {
			a.asked.Add(1)
			if a.refuse.Load() {
				return nil, errors.New("refused by the test")
			}
		}
		return dialer.DialContext(ctx, "tcp", address)
	}
}

// The connections that there are go on if the replica is back before the primary takes new ones.
func TestFollowedReplicaIsBackBeforeThePrimary(t *testing.T) {
	t.Parallel()
	var primary atPrimary
	n := StartFollowing(t, 1, func(n *Replicated, o *nearcache.Options) {
		primary.watch(n, o)
		OneConnection(o) // of several, some would not be open yet
	})
	n.Write(t, "k", "v")
	Warm(t, n.Cache, "k", "v")
	primary.refuse.Store(true)
	epoch := n.Client.Stats().Link.Epoch
	n.Replicas[0].Do(t, "CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
	Eventually(t, "the replica is followed again", func() bool {
		link := n.Client.Stats().Link
		return link.Live && link.Follows != "" && link.Epoch != epoch
	})
	n.Settles(t, "k", "after", n.Write(t, "k", "after"))
	if link := n.Client.Stats().Link; link.Reconnects != 1 {
		t.Errorf("%d reconnects", link.Reconnects)
	}
}

// A replica that becomes a primary of its own announces its own writes, and no beat of the node's primary.
func TestFollowedReplicaPromoted(t *testing.T) {
	t.Parallel()
	n := StartFollowing(t, 2, impatient)
	n.Write(t, "k", "v")
	Warm(t, n.Cache, "k", "v")
	at := n.Followed(t)
	n.Replicas[at].Do(t, "REPLICAOF", "NO", "ONE")
	n.Replicas[at].Do(t, "SET", Prefix+"k", "its own")
	n.Settles(t, "k", "after", n.Write(t, "k", "after"))
	Eventually(t, "the other replica is followed", func() bool { return n.Follows() == n.Replicas[1-at].Addr() })
	n.Settles(t, "k", "at last", n.Write(t, "k", "at last"))
}

// A primary that was promoted again may have been behind while the node read from it. Beats tell of that, though no link to the primary does.
func TestFollowedReplicaOfAPrimaryThatWasPromotedAgain(t *testing.T) {
	t.Parallel()
	n := StartFollowing(t, 1, func(_ *Replicated, o *nearcache.Options) { o.MaxStaleness = 20 * time.Second })
	n.Write(t, "k", "v")
	Warm(t, n.Cache, "k", "v")
	epoch := n.Client.Stats().Link.Epoch
	n.Primary.Do(t, "DEBUG", "CHANGE-REPL-ID") // as a promotion does
	Eventually(t, "L1 begins anew", func() bool { return n.Client.Stats().Link.Epoch != epoch && !InLocal(n.Cache, "k") })
	if n.Follows() != n.Replicas[0].Addr() {
		t.Error("the replica is no longer followed")
	}
	n.Settles(t, "k", "after", n.Write(t, "k", "after"))
}

// A fence that no beat ends forgets everything, and succeeds only while the server is a primary.
func TestFenceWithoutBeats(t *testing.T) {
	t.Parallel()
	n := StartFollowing(t, 1, func(_ *Replicated, o *nearcache.Options) {
		Impatient(o)
		o.MaxStaleness = Endless
	})
	n.Write(t, "k", "old")
	Warm(t, n.Cache, "k", "old")
	n.Stream.Hold(DataReplies)
	n.Write(t, "k", "new")
	Check(t, n.Client.Fence(t.Context()))
	Want(t, n.Cache, "k", "new")
	n.Stream.Release(DataReplies)
}

// Without the right to write beats, the node follows the primary and says why.
func TestFollowingWithoutBeats(t *testing.T) {
	t.Parallel()
	var log Logbook
	n := PrepareReplicated(t, 1, func(n *Replicated, o *nearcache.Options) {
		n.Primary.Do(t, "ACL", "SETUSER", "default", "-eval")
		o.Redis.ReadNodeSelector, o.FollowReplicas, o.Logger = nil, true, log.Logger()
	})
	Eventually(t, "the log says so", func() bool {
		for message := range log.Messages(t) {
			if strings.Contains(message, "beats cannot be written") {
				return true
			}
		}
		return false
	})
	if address := n.Follows(); address != "" {
		t.Errorf("%s is followed", address)
	}
	n.Settles(t, "k", "v", n.Write(t, "k", "v"))
	Warm(t, n.Cache, "k", "v")
}

// A replica that is read also tells what changes at the primary.
func TestFollowsTheReplicaThatIsRead(t *testing.T) {
	t.Parallel()
	n := StartReplicated(t, 2, func(_ *Replicated, o *nearcache.Options) { o.FollowReplicas = true })
	Eventually(t, "it is followed", func() bool {
		read, ok := n.Reader()
		return ok && n.Follows() == read
	})
	for i := range 10 {
		value := fmt.Sprint("v", i)
		n.Settles(t, "k", value, n.Write(t, "k", value))
	}
	Check(t, n.Cache.Set(t.Context(), "k", "own"))
	Want(t, n.Cache, "k", "own")
	n.Write(t, "k", "fenced")
	Check(t, n.Client.Fence(t.Context()))
	Want(t, n.Cache, "k", "fenced")
}

// The rights that docs/servers.md has suffice to follow replicas.
func TestLeastRightsToFollow(t *testing.T) {
	t.Parallel()
	needed, _ := Rights(t)
	needed = append(needed, "+info", "~nearcache:beat*")
	StartFollowing(t, 1, func(n *Replicated, o *nearcache.Options) {
		AsLeast(t, n.Replicas[0], needed, "~"+Prefix+"*")
		least := AsLeast(t, n.Primary, needed, "~"+Prefix+"*")
		o.Redis.Username, o.Redis.Password = least.Redis.Username, least.Redis.Password
	})
}

// A prefix is left out and taken back on the links to replicas, too.
func TestSetUntrackedWhileFollowing(t *testing.T) {
	t.Parallel()
	const busy = "busy:"
	n := StartFollowing(t, 2, func(_ *Replicated, o *nearcache.Options) { o.Prefixes = append(o.Prefixes, busy) })
	cache := NewCache(t, n.Client, nearcache.Config[string]{Name: busy, Prefix: busy, Codec: nearcache.String()})
	for round := range 3 {
		value := fmt.Sprint(round)
		Check(t, n.Client.SetUntracked(busy))
		n.AwaitFollowing(t)
		announced := n.Client.Stats().Caches[busy].Announced
		n.Primary.Do(t, "SET", busy+"k", value)
		Want(t, cache, "k", value)
		n.Settles(t, "k", value, n.Write(t, "k", value))
		Fence(t, n.Client)
		if now := n.Client.Stats().Caches[busy].Announced; now != announced {
			t.Errorf("round %d: %d keys were announced", round, now-announced)
		}

		Check(t, n.Client.SetUntracked())
		n.AwaitFollowing(t)
		Warm(t, cache, "k", value)
		n.Primary.Do(t, "SET", busy+"k", "new")
		Fence(t, n.Client)
		Want(t, cache, "k", "new")
	}
}

// What L1 had when a followed replica died is read again, whoever tells what changes from then on.
func TestRefillAfterTheLossOfAReplica(t *testing.T) {
	t.Parallel()
	n := StartFollowing(t, 2, nil)
	n.Write(t, "k", "v")
	Fence(t, n.Client) // the push of the write must not evict the item later
	Warm(t, n.Cache, "k", "v")
	n.Replicas[n.Followed(t)].Kill()
	Eventually(t, "the item is read again", func() bool { return n.Client.Stats().Losses.Refilled == 1 })
	Eventually(t, "L1 has the item, which nobody has asked for", func() bool { return InLocal(n.Cache, "k") })
	Want(t, n.Cache, "k", "v")
	n.Settles(t, "k", "new", n.Write(t, "k", "new"))
}
