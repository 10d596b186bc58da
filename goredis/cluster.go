package goredis

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// clusterNodes adds a hook to the client of each cluster node. The node's hook never answers from L1, but records which
// node has answered a miss. It also sees dials and the commands of Watch, which bypass the cluster client's hooks.
type clusterNodes struct {
	cluster *redis.ClusterClient
	cache   adapter.Cache
	closed  *atomic.Bool // set by Near.Close
	listed  atomic.Bool  // hookExisting has succeeded, or is running

	mu     sync.Mutex
	hooked map[*redis.Client]bool // prevents a second hook on a node; nil once hookExisting has succeeded
}

// listingTimeout limits how long Attach waits for the nodes of a cluster. The listing then ends in the background.
const listingTimeout = 5 * time.Second

// attachCluster adds hooks to a cluster client and its nodes.
func attachCluster(cluster *redis.ClusterClient, cache adapter.Cache, closed *atomic.Bool) *hook {
	nodes := &clusterNodes{cluster: cluster, cache: cache, closed: closed, hooked: make(map[*redis.Client]bool)}
	h := newHook(cache, closed, target{nodes: nodes})
	h.identity.setKind(clusterClient)
	h.identity.setVerified(true)
	cluster.OnNewNode(nodes.hookNode)
	cluster.AddHook(h)
	if mayHaveNodes(cluster) { // hook the nodes now, because Subscribe may dial one before the first miss
		ctx, cancel := context.WithTimeout(context.Background(), listingTimeout)
		defer cancel()
		reachesRedis(ctx, nodes.hookExisting)
	}
	return h
}

func (n *clusterNodes) hookNode(node *redis.Client) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hooked[node] {
		return
	}
	if n.hooked != nil {
		n.hooked[node] = true
	}
	node.AddHook(newHook(n.cache, n.closed, target{nodes: n, node: node}))
}

// hookExisting adds hooks to the nodes that existed before Attach. Call it only after the client has been used. Listing
// the nodes of an unused client creates them, so an OnNewNode callback that the program registers later would miss
// them.
func (n *clusterNodes) hookExisting(ctx context.Context) error {
	if n.listed.Load() {
		return nil
	}
	isFirst := n.listed.CompareAndSwap(false, true)
	if !isFirst {
		return nil
	}
	err := n.cluster.ForEachShard(ctx, func(_ context.Context, node *redis.Client) error {
		n.hookNode(node)
		return nil
	})
	if err != nil {
		n.listed.Store(false)
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hooked = nil
	return nil
}

// reloadSlots makes go-redis reload its slot map in the background, after a failed dial. By itself, go-redis reloads
// only after a redirection, or once a minute. Hits in L1 cause no redirections, so the map may still name a removed
// node.
func (n *clusterNodes) reloadSlots(ctx context.Context) { n.cluster.ReloadState(ctx) }

func (n *clusterNodes) followsRedirections() bool { return n.cluster.Options().MaxRedirects > 0 }

func (n *clusterNodes) addClusterHook(h redis.Hook) { n.cluster.AddHook(h) }
