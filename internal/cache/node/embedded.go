package node

import (
	"context"
	"net"
	"slices"

	"github.com/redis/rueidis"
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
