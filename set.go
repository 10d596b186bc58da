package nearcache

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/typed"
	"github.com/go-nearcache/nearcache/internal/cache/write"
	"github.com/go-nearcache/nearcache/internal/erased"
)

// Set writes a value to Redis, and with Config.Store to the database first. The TTL is Config.TTL unless an option
// overrides it. Set invalidates the item on every node, including loads that are running.
//
// After Set returns, with or without an error, no read on this node returns an older value than Redis holds. After an
// error other than one of validation or encoding, the write may or may not have happened. If the error wraps
// ErrPending, the node deletes the key when Redis answers again, and does not send the value again. During an outage
// the error matches ErrUnavailable.
//
// If ctx ends first, the write continues and may arrive after a later one. A cache with Config.Load, LoadMany or
// LoadPerCall then deletes the key. In any other cache the late value stays, so this node's later writes of the key
// succeed only after it has arrived, or its connection has closed. Unlike go-redis and rueidis, Set sends the write
// even if ctx has already ended. Where the order among nodes matters, check ctx.Err first, or pass
// context.WithoutCancel. With Config.Store and Redis, a Set whose ctx has already ended neither writes nor invalidates.
//
// While Config.Store runs, the key holds a lease, so no load of the old item is stored. Readers on all nodes that miss
// L1 wait for the write. Without Config.SourceLag, a reader calls the loader after half the time to its deadline.
//
// If Redis does not answer, Store is not called. If Store fails, the key is deleted, because the state of the database
// is unknown. If Store fails with its context, that deletion is repeated: see [Cache.Invalidate]. A panic in Store is
// returned as a PanicError. Store may change the value, so Set encodes it again. If that fails, the database has been
// written, and the key is deleted.
func (c *Cache[V]) Set(ctx context.Context, key string, value V, options ...WriteOption) error {
	return c.core.Set(ctx, key, erased.Of(&value), writeOptions(options))
}

// SetMany is Set for several items, in as few round trips as their size allows. With Config.Store it writes several at
// a time, and starts no further item after ctx has ended. If some items fail, the error joins a KeyError for each.
func (c *Cache[V]) SetMany(ctx context.Context, items map[string]V, options ...WriteOption) error {
	if len(items) == 0 {
		return nil
	}
	return c.core.SetMany(ctx, erased.OfMap(items), writeOptions(options))
}

// Update changes an item by compare-and-set. It calls change with the current value, or with exists false if there is
// none. It stores the result unless another writer changed the key meanwhile, in which case it starts over. So change
// may run several times, on the caller's goroutine, and must have no side effects. If change fails, Update returns its
// error unchanged.
//
// Updates of one key in this process wait for each other, so change must not update the key itself.
//
// If Redis does not hold the item, Update calls the loader first, while other readers wait. Without a loader, Update
// fails on a value that does not decode or is of another Config.Version, and leaves it in Redis. The TTL is as for Set.
//
// With Config.Store, change gets the loader's own value, so the database keeps the fields that the codec leaves out.
// Without a loader, Update refuses a value that the codec is known to damage. See [how Update treats values].
//
// Avoid Update with Config.Store and Config.SourceLag, which logs a warning once. Within the lag after a write, the
// loader may return an old row. With the default codec, change then gets the value in Redis, so Store can erase a
// column that the database has generated. With another codec, even [JSON], Update waits for the lag to pass, so
// concurrent updates time out. Change the row in a database transaction instead, and then call Invalidate.
//
// With Config.Store, a lock in Redis makes the updates of one key run one at a time in the fleet. Update waits for it
// until ctx ends. Invalidations, other writes and failures do not end the lock, but a Store that outlasts
// Config.LoadTimeout does. Set and Delete do not wait for the lock. See the [limits of updates].
//
// If Store uses a transaction inside [DeferInvalidations] and the cache has a loader, the lock stays until that call
// ends, but for at most 1 s. Let the loader use the transaction too. The lock cannot replace a row lock, so such an
// Update logs a warning once.
//
// With Config.Store, a failover of Redis can make Update undo committed updates if the cache has Config.SourceLag or no
// loader. change then gets the old value that the failover has brought back. Use a database transaction for such items.
//
// Update needs Redis. It returns the new value, ErrConflict after 64 tries, or an error of Redis. With
// Config.LoadPerCall, it has no loader to start from, and always fails with [errors.ErrUnsupported].
//
// [how Update treats values]: https://github.com/go-nearcache/nearcache/blob/main/docs/design/values.md#update
// [limits of updates]: https://github.com/go-nearcache/nearcache/blob/main/docs/design/limits.md#updates
func (c *Cache[V]) Update(
	ctx context.Context, key string, change func(current V, exists bool) (V, error), options ...WriteOption,
) (V, error) {
	value, err := c.core.Update(ctx, key, typed.ChangeOf(change), writeOptions(options))
	return erased.As[V](value), err
}

// Touch restarts the TTL of an item in Redis without transferring the value. The TTL is Config.TTL unless an option
// overrides it. If Redis holds no item, the error is ErrNotFound. Neither a lease nor a not-found marker counts as an
// item.
//
// Touch neither calls Config.Entry nor remembers the option of Set. So pass [TTL] for an item with its own TTL. The
// cache logs a warning when Config.TTL first replaces a longer TTL.
func (c *Cache[V]) Touch(ctx context.Context, key string, options ...WriteOption) error {
	return c.core.Touch(ctx, key, writeOptions(options))
}

// A WriteOption changes one write.
type WriteOption interface{ ttl() time.Duration }

type ttlOption time.Duration

func (d ttlOption) ttl() time.Duration { return time.Duration(d) }

// TTL sets the item's TTL in Redis for one write, in place of Config.TTL, Entry and Jitter. It must be from 1 ms to 10
// years.
func TTL(d time.Duration) WriteOption { return ttlOption(d) }

// writeOptions merges the options of a write. The last TTL counts.
func writeOptions(options []WriteOption) write.Options {
	if len(options) == 0 {
		return write.Options{}
	}
	return write.Options{TTL: options[len(options)-1].ttl(), HasTTL: true}
}
