// Package embedded runs nearcache without a Redis server. It offers a store inside the process, which takes the place of Redis:
//
//	options.Redis = embedded.Redis(embedded.Options{})
//	client, err := nearcache.Open(ctx, options)
//
// The store is not shared and not persistent. Other processes do not see its writes and deletions, and its contents end
// with the process. So use it only for a service that runs as one process. Several processes need Redis, or
// nearcache.Options.Bus without a store.
//
// A client with both a store and a bus needs nearcache.RequireBus or Degrade. When another node announces a write, the
// client deletes the item from its store, if the item's cache has a loader. The store keeps old values while the bus is
// late, after a lost message, and after another node's Clear or InvalidatePrefix. So Open logs a warning.
//
// Every nearcache.Config behaves as with Redis, and so do tags, mirrors and derived values. The store knows only the
// string commands and scripts that those need. It answers other commands of a drop-in client with an error.
//
// The store is never a fallback: no client switches to it when Redis fails. In nearcache.Health, Link.Server is "embedded".
package embedded

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

// DefaultMaxBytes is the default of Options.MaxBytes.
const DefaultMaxBytes = 64 << 20

const (
	minBytes = 1 << 20

	// bytesPerTrackedKey sizes the tracking table of RequireKeyTracking: one key for each KiB of MaxBytes. The table
	// needs its own limit, because it also holds keys that were read but do not exist, which eviction never removes.
	bytesPerTrackedKey = 1 << 10
)

// Options configure a store. The zero value of a field means its default.
type Options struct {
	// MaxBytes limits the keys, the encoded values and their bookkeeping. L1 has its own budget, nearcache.Options.MaxBytes.
	// The store's live heap stays within 1.25 times the limit.
	//
	// A full store evicts the least recently used keys, including items without a loader. Keys without a TTL are
	// evicted last. Keys under the prefix of an open mirror are never evicted. If that leaves no room, the write fails,
	// as in a full Redis. If those two kinds of keys take nine tenths of the store and new items evict each other,
	// nearcache.Health.Reason says so.
	// Default 64 MiB; from 1 MiB.
	MaxBytes int64
}

// Redis makes an empty store, and returns the value of nearcache.Options.Redis that connects to it. Clients that get the
// same value share the store. If the options are invalid, nearcache.Open reports that.
//
// The store needs no Close. It is freed once its clients are closed, and nothing refers to them or to the returned value.
func Redis(options Options) rueidis.ClientOption {
	dial := newStore(cmp.Or(options.MaxBytes, DefaultMaxBytes))
	return rueidis.ClientOption{
		InitAddress: []string{node.EmbeddedAddress},
		DialCtxFn:   func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) { return dial() },
	}
}

func newStore(maxBytes int64) (dial func() (net.Conn, error)) {
	if maxBytes < minBytes {
		err := fmt.Errorf("embedded: Options.MaxBytes is %d: it must be at least 1 MiB, or 0 for the default", maxBytes)
		return func() (net.Conn, error) { return nil, err }
	}
	server := memory.New()
	server.LimitMemory(maxBytes)
	server.LimitTrackedKeys(int(maxBytes / bytesPerTrackedKey))
	return func() (net.Conn, error) {
		c, err := server.Dial()
		if err != nil {
			return nil, err
		}
		return connection{c, store{server}}, nil
	}
}

// A connection leads to the in-process store, and returns that store from RemoteAddr. That is how a client finds the
// store, to exempt a mirror's keys from eviction.
type connection struct {
	net.Conn
	store node.EmbeddedStore
}

func (c connection) RemoteAddr() net.Addr { return c.store }

type store struct{ *memory.Server }

func (store) Network() string { return "memory" }
func (store) String() string  { return "memory" }
