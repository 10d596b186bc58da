package topology_test

import (
	"context"
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// drain closes a client whose deletion of "k" waits for a dead primary. Only then does it call failOver.
func drain(t *testing.T, client *nearcache.Client, old, next *redistest.Server, failOver func(context.Context) error) {
	t.Helper()
	old.Do(t, "SET", Prefix+"k", "old")
	Eventually(t, "the replica has the key", func() bool { return CountKeys(t, next) == 1 })
	old.Kill()
	if err := client.Invalidate(t.Context(), Prefix+"k"); !errors.Is(err, nearcache.ErrPending) {
		t.Fatalf("Invalidate returned %v", err)
	}
	closed := make(chan error, 1)
	go func() { closed <- client.Close(Bounded(t)) }()
	Eventually(t, "Close waits for the deletion", extension.NodeOf(client).Remote.PendingDeletions.IsClosing)

	Check(t, failOver(Bounded(t)))
	Check(t, <-closed)
	if value, ok := Stored(t, next, Prefix+"k"); ok {
		t.Errorf("the new primary still holds %q", value)
	}
}

func TestCloseFollowsASentinelFailover(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinel(t, redistest.SentinelConfig{})
	options := sentinelOptions(s)
	Impatient(&options)
	drain(t, Open(t, options), s.Servers[0], s.Servers[1], s.Failover)
}

func TestCloseFollowsAClusterFailover(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{}, Impatient)
	old := n.OwnerOf(t, "k")
	next, err := n.ReplicaOf(Bounded(t), old)
	Check(t, err)
	drain(t, n.Client, old, next, func(ctx context.Context) error { return n.Failover(ctx, next, "TAKEOVER") })
}
