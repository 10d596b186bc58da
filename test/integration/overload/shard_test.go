package overload_test

import (
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestPendingSweepEmptiesAHealthyShardOnce(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, func(o *nearcache.Options) { o.RemoteTimeout = time.Second })
	keys := n.KeyOfEach(t)
	healthy, dead := n.OwnerOf(t, keys[0]), n.OwnerOf(t, keys[1])
	n.Write(t, keys[0], "old")
	dead.Kill()
	if err := n.Client.InvalidatePrefix(t.Context(), Prefix); !errors.Is(err, nearcache.ErrPending) {
		t.Fatalf("InvalidatePrefix returned %v", err)
	}
	awaitAttempts := func() { // each surveys the servers twice
		before := Calls(t, healthy, "cluster|nodes") + Calls(t, healthy, "cluster")
		Eventually(t, "further attempts", func() bool {
			_ = n.Cache.Delete(t.Context(), keys[1]) // it queues the prefix again
			return Calls(t, healthy, "cluster|nodes")+Calls(t, healthy, "cluster") >= before+6
		})
	}
	awaitAttempts()
	if value, found := Stored(t, healthy, Prefix+keys[0]); found {
		t.Errorf("the healthy shard still holds %q", value)
	}
	healthy.Do(t, "SET", Prefix+keys[0], "new")
	awaitAttempts()
	Want(t, n.Cache, keys[0], "new")
	Check(t, dead.Restart(t.Context()))
	Eventually(t, "the sweep has ended", func() bool { return n.Client.Stats().Undelivered.Prefixes == 0 })
	Want(t, n.Cache, keys[0], "new", nearcache.Fresh())
}
