package goredis

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// nodeHooks gives each node of a cluster a hook that observes. It sees the commands of Watch, which bypass the cluster's hooks, and tells which node has answered a miss.
type nodeHooks struct {
	cluster *redis.ClusterClient
	parent  *hook
	listed  atomic.Bool // the nodes from before Attach have their hooks, or are getting them

	mu     sync.Mutex
	hooked map[*redis.Client]bool // nil once those nodes have their hooks
}

func hookNodes(cluster *redis.ClusterClient, parent *hook) *nodeHooks {
	n := &nodeHooks{cluster: cluster, parent: parent, hooked: make(map[*redis.Client]bool)}
	cluster.OnNewNode(n.add)
	return n
}

func (n *nodeHooks) add(node *redis.Client) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hooked[node] {
		return
	}
	if n.hooked != nil {
		n.hooked[node] = true
	}
	h := newHook(n.parent.cache, n.parent.closed)
	h.node, h.siblings = node, n
	node.AddHook(h)
}

// reloadOnFailure makes go-redis reload its slot map when a node cannot be dialed. By itself it does so only after a redirection, or once a minute.
// L1 answers the reads that would have been redirected, so the map may still name a node that has been removed.
func (n *nodeHooks) reloadOnFailure(dial redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil && !n.parent.closed.Load() {
			n.cluster.ReloadState(ctx) // in the background, and one at a time
		}
		return conn, err
	}
}

// hookExisting hooks the nodes from before Attach. It is called after a miss, because listing the nodes creates them. During Attach that would fail while the cluster is
// unavailable, and would hide the nodes from a later OnNewNode. n may be nil.
func (n *nodeHooks) hookExisting(ctx context.Context) {
	if n == nil || n.listed.Load() || n.listed.Swap(true) {
		return
	}
	if n.cluster.ForEachShard(ctx, func(_ context.Context, node *redis.Client) error { n.add(node); return nil }) != nil {
		n.listed.Store(false)
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hooked = nil
}
