package topology_test

import (
	"context"
	"crypto/tls"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
)

// addresses is a network in which one server can get the address of another.
type addresses struct {
	reused sync.Map
	dials  atomic.Int64 // of reused addresses
}

// reuse ends a server, and gives its address to another.
func (a *addresses) reuse(old, next *redistest.Server) {
	a.reused.Store(old.Addr(), next.Addr())
	old.Kill()
}

func (a *addresses) dial(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
	if next, ok := a.reused.Load(address); ok {
		address, _ = next.(string)
		a.dials.Add(1)
	}
	return dialer.DialContext(ctx, "tcp", address)
}

func TestSentinelOfAnotherDeploymentGetsAnAddress(t *testing.T) {
	t.Parallel()
	ours, theirs := redistest.StartSentinel(t, redistest.SentinelConfig{}), redistest.StartSentinel(t, redistest.SentinelConfig{})
	ours.Servers[0].Do(t, "SET", "whose", "ours")
	theirs.Servers[0].Do(t, "SET", "whose", "theirs")
	var network addresses
	option := rueidis.ClientOption{InitAddress: ours.Addresses()[:1], DialCtxFn: network.dial, DisableCache: true}
	option.Sentinel.MasterSet = redistest.SentinelMaster
	source := topology.NewSentinel(topology.Options{Redis: option, Timeout: Slow, Changed: func() {}})
	defer source.Close()
	discover := func() (found bool) {
		view, err := source.Discover(t.Context(), nil)
		if err == nil && view.Slots[0].Primary.Address != ours.Servers[0].Addr() {
			t.Fatalf("the source names %s", view.Slots[0].Primary.Address)
		}
		return err == nil
	}
	Eventually(t, "the configured sentinel answers", discover)
	redirector, err := rueidis.NewClient(source.RedirectorOption(nil))
	Check(t, err)
	defer redirector.Close()

	network.reuse(ours.Sentinels[1], theirs.Sentinels[1])
	ours.Sentinels[0].Kill()
	Eventually(t, "the remaining peer answers", discover)
	if ours.Sentinels[2].Version().AtLeast(7, 0) { // before, the ACL cannot deny a subcommand
		ours.Sentinels[2].Do(t, "ACL", "SETUSER", "default", "-sentinel|myid")
		for range 3 {
			Eventually(t, "the peer is believed without its run ID", discover)
		}
	}
	ours.Sentinels[2].Kill()
	before := network.dials.Load()
	Eventually(t, "the redirector has asked the stranger, and asks again", func() bool {
		if got, _ := redirector.Do(Bounded(t), redirector.B().Get().Key("whose").Build()).ToString(); got == "theirs" {
			t.Fatal("the redirector reads the other deployment")
		}
		return network.dials.Load() >= before+3
	})
	for range 3 {
		if discover() {
			t.Error("a sentinel is believed, although all of ours have ended")
		}
	}
}

func TestNodeOfAnotherClusterGetsAnAddress(t *testing.T) {
	t.Parallel()
	var network addresses
	ours := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, func(o *nearcache.Options) {
		o.Redis.InitAddress, o.Redis.DialCtxFn, o.RemoteTimeout = o.Redis.InitAddress[:1], network.dial, 2*time.Second
	})
	theirs := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	gone, stranger := ours.Nodes()[1], theirs.Nodes()[1] // they own the same slots
	keys := ours.KeyOfEach(t)
	key := keys[slices.IndexFunc(keys, func(key string) bool { return ours.OwnerOf(t, key) == gone })]
	theirs.Write(t, key, "theirs")
	staysAway := func() {
		t.Helper()
		before := network.dials.Load()
		Eventually(t, "the node has dialed the address often", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			if got, _ := ours.Cache.Get(ctx, key); got == "theirs" {
				t.Fatal("Get reads the other cluster")
			}
			return network.dials.Load() > before+50
		})
		_, cleared := ours.Cache.Clear(t.Context(), nearcache.BulkOptions{})
		Mentions(t, cleared, "call it again")
		if got, _ := theirs.Held(t, Prefix+key); got != "theirs" {
			t.Fatalf("the other cluster holds %q", got)
		}
	}
	network.reuse(gone, stranger)
	staysAway()
	ours.Nodes()[0].Kill()
	ours.Nodes()[2].Kill()
	staysAway()
}
