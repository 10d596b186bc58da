package node

import (
	"context"
	"log/slog"
	"net"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// EmbeddedAddress is the address of every store of package embedded.
const EmbeddedAddress = "embedded"

// An EmbeddedStore is a store of package embedded. It is the remote address of the store's connections, so a node
// also finds it through a dialer that wraps them. Equal values are the same store.
type EmbeddedStore interface {
	net.Addr

	// Keep exempts the keys under a prefix from eviction, until release is called.
	Keep(prefix string) (release func())
}

// findEmbedded returns the store that an option connects to, or nil.
func findEmbedded(ctx context.Context, option rueidis.ClientOption) EmbeddedStore {
	if option.DialCtxFn == nil || !slices.Equal(option.InitAddress, []string{EmbeddedAddress}) {
		return nil
	}
	connection, err := option.DialCtxFn(ctx, EmbeddedAddress, &option.Dialer, option.TLSConfig)
	if err != nil {
		return nil // Open dials again, and reports the error
	}
	store, _ := connection.RemoteAddr().(EmbeddedStore)
	_ = connection.Close() // it is unused
	return store
}

func (n *Node) warnOfEmbeddedBesideBus(ctx context.Context) {
	n.Logger.LogAttrs(usercode.Advice(ctx), slog.LevelWarn,
		"nearcache: the embedded store beside Options.Bus can keep old values, as after a lost message or another node's Clear: "+
			"leave Options.Redis empty to use the bus without a store, or share a Redis")
}

// AwaitPeers prepares a read of the embedded store that must see the writes from before notBefore. Unlike Redis, the
// store learns of another node's write only from the bus, so the read waits for a fence. If that fails, the store
// answers as it is. AwaitPeers does nothing unless the node has an embedded store and RequireBus.
func (n *Node) AwaitPeers(ctx context.Context, notBefore localcache.Instant) {
	if n.Embedded == nil || n.Peers == nil || !n.Peers.Bounded {
		return
	}
	if store := n.Servers.Of("", ""); store.Shard.Live() && store.Shard.AsOf() < notBefore {
		_ = store.FenceForRead(ctx)
	}
}
