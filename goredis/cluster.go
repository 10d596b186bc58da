package goredis

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// clusterNodes gives each node of a cluster a hook that only observes. That hook tells which node has answered a miss.
// It also sees the commands of Watch and the dials, which bypass the cluster's hooks.
type clusterNodes struct {
	cluster *redis.ClusterClient
	cache   adapter.Cache
	closed  *atomic.Bool // of the Near
	listed  atomic.Bool  // the nodes from before Attach have their hooks, or are getting them

	mu     sync.Mutex
	hooked map[*redis.Client]bool // nil once those nodes have their hooks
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
	if mayHaveNodes(cluster) { // a subscription may be dialed before the first miss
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

// hookExisting hooks the nodes from before Attach. The client must have been used, because listing the nodes would
// otherwise create them, and hide them from the program's later OnNewNode.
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

// reloadSlots makes go-redis reload its slot map in the background, after a failed dial. By itself it does so only after
// a redirection, or once a minute. Hits hide redirections, so the map may still name a node that has been removed.
func (n *clusterNodes) reloadSlots(ctx context.Context) { n.cluster.ReloadState(ctx) }

func (n *clusterNodes) followsRedirections() bool { return n.cluster.Options().MaxRedirects > 0 }

func (n *clusterNodes) addClusterHook(h redis.Hook) { n.cluster.AddHook(h) }
