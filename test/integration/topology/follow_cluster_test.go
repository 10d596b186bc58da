package topology_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// startFollowingCluster returns when a replica of each primary tells the node what changes there.
func startFollowingCluster(t *testing.T, config redistest.ClusterConfig) *ClusterNode {
	t.Helper()
	n := StartCluster(t, config, func(o *nearcache.Options) { o.FollowReplicas = true })
	n.AwaitFollowing(t)
	return n
}

func TestFollowsReplicasOfCluster(t *testing.T) {
	t.Parallel()
	n := startFollowingCluster(t, redistest.ClusterConfig{})
	primaries, err := n.Primaries(t.Context())
	Check(t, err)
	for _, primary := range primaries {
		Eventually(t, "nobody follows a primary", func() bool { return Followers(t, primary) == 0 })
	}
	for _, key := range n.KeyOfEach(t) {
		for i := range 5 {
			value := fmt.Sprint("v", i)
			n.Settles(t, key, value, n.Write(t, key, value))
		}
		Check(t, n.Cache.Set(t.Context(), key, "own"))
		Want(t, n.Cache, key, "own")
		n.Write(t, key, "fresh")
		Want(t, n.Cache, key, "fresh", nearcache.Fresh())
		n.Hold(t, key, "fenced")
	}
}

// One address may be that of a cluster, which knows its replicas, or of a server on its own, which does not. Redis says which, however late it comes.
func TestReplicasThatNobodyNamesLate(t *testing.T) {
	t.Parallel()
	name := redistest.StartName(t)
	options := OptionsAt(name.Addr())
	options.StartWithoutRedis, options.FollowReplicas = true, true
	client := Open(t, options)
	name.Lead(redistest.Start(t, redistest.Config{}))
	Eventually(t, "Health says what is missing", func() bool {
		health := client.Health()
		return !health.Ready && strings.Contains(health.Reason, "Standalone.ReplicaAddress")
	})
}
