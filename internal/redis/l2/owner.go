package l2

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/redis/send"
)

func (r *Store) hasRedis() bool { return r.Servers.Client != nil }

// sender returns the client for the primary that owns the key prefix+key.
func (r *Store) sender(prefix, key string) *send.Client { return r.Servers.Of(prefix, key).Send }

// BatchKeys returns how many items of a size fit into one batch for the owner of the key prefix+key.
func (r *Store) BatchKeys(prefix, key string, size *send.ItemSize) int {
	return r.sender(prefix, key).Batches.Keys(size)
}

// AllowWrites returns an error while loads should not write to the owner of the key prefix+key: see send.Refusals.
func (r *Store) AllowWrites(prefix, key string) error {
	return r.sender(prefix, key).Refusals.Allow(send.Writes)
}

// recordWritten records that the owner of a key has accepted a write.
func (r *Store) recordWritten(ctx context.Context, key string) {
	r.sender("", key).Refusals.Record(ctx, send.Writes, key, nil)
}

// checkCircuit returns an error if the owner of a key has just failed to reply.
func (r *Store) checkCircuit(key string) error { return r.sender("", key).Circuit.Allow(key) }
