package source

import "context"

// An Outbox stores the changes that committed transactions have announced, until they are invalidated in the caches.
// The relays of all nodes share one table. Each relay has its own Outbox, and calls its methods one at a time.
type Outbox interface {
	// Take locks up to limit of the oldest changes, and passes them to deliver. It then deletes them, except for the
	// changes that deliver returns, which move to the end of the queue. If this process or its connection ends in
	// between, all changes stay.
	//
	// Take skips changes that another relay has locked. The lock ends by the deadline of ctx, even if this process
	// hangs. Take returns how many changes it has passed to deliver, and how many of those it has deleted.
	Take(ctx context.Context, limit int, deliver func(context.Context, []Change) (undelivered []Change)) (taken, delivered int, err error)

	// Wait returns when there may be changes to take, or with an error when ctx ends. It must not miss a change that
	// was committed after the last Take began. Returning too early is harmless.
	Wait(ctx context.Context) error
}

// A Change is a key or a prefix that a transaction has announced.
type Change struct {
	Key    string // the full Redis key, or a key prefix
	Prefix bool   // every key that begins with Key has changed
}

// A Target is what a relay invalidates. *nearcache.Client implements it.
type Target interface {
	// Invalidate invalidates full Redis keys on all nodes. If some keys fail, the error joins a nearcache.KeyError for
	// each. The relay does not retry a key that fails only with nearcache.ErrInvalidKey.
	Invalidate(ctx context.Context, keys ...string) error

	// InvalidatePrefix invalidates all keys that begin with a prefix, on all nodes.
	InvalidatePrefix(ctx context.Context, prefix string) error
}
