package l2

import "context"

// RunDetached runs do to completion, but returns as soon as ctx ends, so that a cancelled request does not cancel its
// invalidation.
func (r *Store) RunDetached(ctx context.Context, do func(context.Context) error) error {
	return r.runDeletion(ctx, do, 0)
}

// evictUnpushed evicts keys from this node after a command that finished when its caller had already left. It skips
// keys that Redis pushes anyway. Without this eviction:
//
//  1. A caller's Delete of k times out, and evicts k locally. The DEL is still on its way.
//  2. A reader on this node fetches the old value, and caches it.
//  3. Redis executes the DEL, and no invalidation reaches this node.
func (r *Store) evictUnpushed(keys ...string) {
	for _, key := range keys {
		if !r.Servers.Of("", key).PushesAll() {
			r.Caches.Announced(key) // the bus does not deliver a node's own announcements
		}
	}
}
