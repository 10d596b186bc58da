//go:build full

package topology_test

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A replica that comes gets its share of the nodes, and L1 keeps what it holds.
func TestMovesToANewReplica(t *testing.T) {
	t.Parallel()
	n := StartFollowing(t, 2, func(_ *Replicated, o *nearcache.Options) {
		Impatient(o)
		o.MaxStaleness = 20 * time.Second
	})
	at := n.Followed(t) // the one that this node prefers
	n.Replicas[at].Kill()
	Eventually(t, "the other replica is followed", func() bool { return n.Follows() == n.Replicas[1-at].Addr() })
	n.Write(t, "k", "v")
	Fence(t, n.Client) // the push of the write must not evict the item later
	Warm(t, n.Cache, "k", "v")
	epoch := n.Client.Stats().Link.Epoch
	Check(t, n.Replicas[at].Restart(Bounded(t)))
	Eventually(t, "the first replica is followed again", func() bool { return n.Follows() == n.Replicas[at].Addr() })
	if now := n.Client.Stats().Link.Epoch; now != epoch || !InLocal(n.Cache, "k") {
		t.Errorf("L1 has begun anew: epoch %d, and then %d", epoch, now)
	}
	n.Write(t, "k", "changed")
	Eventually(t, "the write is heard of", func() bool { return !InLocal(n.Cache, "k") })
	Eventually(t, "nobody follows the other replica", func() bool { return Followers(t, n.Replicas[1-at]) == 0 })
}

func TestFollowedReplicaThatDies(t *testing.T) {
	t.Parallel()
	n := StartFollowing(t, 2, impatient)
	n.Write(t, "k", "v")
	Warm(t, n.Cache, "k", "v")
	at := n.Followed(t)
	n.Replicas[at].Kill()
	n.Settles(t, "k", "after", n.Write(t, "k", "after"))
	Eventually(t, "the other replica is followed", func() bool { return n.Follows() == n.Replicas[1-at].Addr() })
	n.Settles(t, "k", "by the other", n.Write(t, "k", "by the other"))
	n.Replicas[1-at].Kill()
	n.Settles(t, "k", "without", n.Write(t, "k", "without"))
	Eventually(t, "the primary is followed", func() bool { return n.Follows() == "" && n.Client.Health().Ready })
	Warm(t, n.Cache, "k", "without")
	Check(t, n.Replicas[at].Restart(Bounded(t)))
	n.AwaitFollowing(t)
	n.Settles(t, "k", "at last", n.Write(t, "k", "at last"))
}

// A selector that fails has the primary read, and is asked again.
func TestSelectorThatMisbehaves(t *testing.T) {
	t.Parallel()
	for name, misbehave := range map[string]func(){"panic": func() { panic("of the program") }, "Goexit": runtime.Goexit} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var asked atomic.Int32
			n := PrepareReplicated(t, 1, func(_ *Replicated, o *nearcache.Options) {
				o.Redis.ReadNodeSelector = func(uint16, []rueidis.NodeInfo) int {
					if asked.Add(1) == 1 {
						misbehave()
					}
					return 1
				}
			})
			Eventually(t, "the selector is asked", func() bool { return asked.Load() > 0 })
			n.Settles(t, "k", "v", n.Write(t, "k", "v"))
			n.AwaitReplica(t)
		})
	}
}

// A fleet that has lost its server does not come back as one.
func TestFollowersOfADeadPrimary(t *testing.T) {
	t.Parallel()
	var primary atPrimary
	n := StartFollowing(t, 1, primary.watch)
	began := time.Now()
	n.Primary.Kill()
	Eventually(t, "the link is lost", func() bool { return !n.Client.Health().Ready })
	if since := n.Client.Health().Since; since.Before(began) {
		t.Errorf("not ready since %v before the loss", began.Sub(since))
	}
	time.Sleep(time.Second) // each connection for data is tried again at once
	counted, before := time.Now(), primary.asked.Load()
	time.Sleep(2 * time.Second)
	if asked := primary.asked.Load() - before; float64(asked) > 10*time.Since(counted).Seconds() { // tries up to 100 ms apart would be 20 a second for the link alone
		t.Errorf("the node has asked for %d connections in %v", asked, time.Since(counted))
	}
	Check(t, n.Primary.Restart(Bounded(t)))
	Eventually(t, "the node is ready", func() bool { return n.Client.Health().Ready })
}

// Many write and read at once, while the replica falls behind and catches up, and no value goes back.
func TestReplicaUnderWay(t *testing.T) {
	t.Parallel()
	n := StartReplicated(t, 1, func(_ *Replicated, o *nearcache.Options) { o.MaxStaleness = 200 * time.Millisecond })
	const keys, rounds = 8, 150
	var running sync.WaitGroup
	done := make(chan struct{})
	for key := range keys {
		running.Go(func() {
			for i := range rounds {
				value := fmt.Sprintf("%06d", i)
				if err := n.Cache.Set(t.Context(), fmt.Sprint("k", key), value); err != nil {
					t.Errorf("set: %v", err)
				}
				if got, err := n.Cache.Get(t.Context(), fmt.Sprint("k", key)); err != nil || got != value {
					t.Errorf("wrote %q and read %q, %v", value, got, err)
				}
			}
		})
	}
	var readers sync.WaitGroup
	for key := range keys {
		readers.Go(func() {
			last := ""
			for i := 0; ; i++ {
				select {
				case <-done:
					return
				default:
				}
				var options []nearcache.ReadOption
				if i%7 == 0 {
					options = append(options, nearcache.Fresh())
				}
				got, err := n.Cache.Get(t.Context(), fmt.Sprint("k", key), options...)
				if err == nil && got < last {
					t.Errorf("read %q after %q", got, last)
				}
				last = max(last, got)
				runtime.Gosched() // a hit never yields, and would delay the heartbeats of other tests
			}
		})
	}
	for range 20 {
		n.Stream.Hold(DataReplies)
		time.Sleep(20 * time.Millisecond)
		n.Stream.Release(DataReplies)
		time.Sleep(20 * time.Millisecond)
	}
	running.Wait()
	close(done)
	readers.Wait()
}
