package write

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// Set writes one item. With Store, it writes the database first.
func (w *Writer) Set(ctx context.Context, key string, value erased.Value, override time.Duration) (Failures, error) {
	s, err := w.Encode(key, value, override)
	if err != nil {
		return nil, err
	}
	// Fail early. Otherwise the marker would replace the item in Redis, although Store cannot succeed.
	if w.Store != nil && !w.NoRedis && ctx.Err() != nil {
		return one(background.Cause(ctx)), nil
	}
	stored := false
	failures, err := w.evictAndAnnounce(ctx, []string{key}, func(full []string) Failures {
		var err error
		switch {
		case w.Store != nil:
			return w.Redis.Supersede(full, func() Failures {
				stored, err = w.setThrough(ctx, key, value, s)
				return one(err)
			})
		case w.NoRedis || s.TTL == 0:
			err = w.delete(ctx, full[0])
		default:
			return w.Redis.Overwrite(full, func() Failures { return one(w.put(ctx, full[0], s.Setting)) })
		}
		return one(err)
	})
	return w.pendingOnlyIf(stored, failures), err
}

// Encoded holds the bytes and the TTL that Redis will store for a value, and the inputs of that TTL.
type Encoded struct {
	l2.Setting
	entry    expiry.Entry
	override time.Duration

	uncommitted bool // Store has written the value in its caller's transaction
}

// Encode returns what Redis is to hold for a value. A TTL of 0 deletes the key. A nonzero override replaces the item's TTL.
func (w *Writer) Encode(key string, value erased.Value, override time.Duration) (setting Encoded, err error) {
	if err := w.Check(key); err != nil {
		return setting, err
	}
	entry, err := w.Expiry.Of(key, value)
	if err != nil {
		return setting, err
	}
	setting.entry, setting.override = entry, override
	setting.Data, err = w.Codec.EncodeWritten(key, value)
	setting.TTL = w.ttl(key, entry, override)
	return setting, err
}

func (w *Writer) ttl(key string, entry expiry.Entry, override time.Duration) time.Duration {
	ttl := w.Expiry.Remote(entry, override)
	w.Storing(key, ttl)
	return ttl
}

// evictAndAnnounce runs the write do, and announces its keys. So that this node reads its own write, it evicts the
// keys before do and again afterwards: see node.Node.Overwritten.
func (w *Writer) evictAndAnnounce(ctx context.Context, keys []string, do func(full []string) Failures) (Failures, error) {
	if !w.Node.Begin() {
		return nil, errs.ErrClosed
	}
	defer w.Node.End()
	full := lists.Map(keys, w.Keys.Full)
	w.Node.Overwritten(full...)
	defer w.Node.Overwritten(full...)
	failures := do(full)
	unannounced := w.Node.Announce(ctx, full) // also after a failure, because Redis may have executed the write
	return errs.AddPending(failures, len(full), unannounced), nil
}

// setThrough writes to the database and then to Redis. It first puts a marker into the key, so that readers wait
// meanwhile, as they do for a load. stored means that Store has succeeded.
func (w *Writer) setThrough(ctx context.Context, key string, value erased.Value, s Encoded) (stored bool, err error) {
	if w.NoRedis {
		_, err = w.callStore(ctx, key, value)
		return err == nil, err
	}
	marker := l2.NewWriteMarker(w.TraceParent(ctx))
	w.Storing(key, s.TTL) // tell the miss predictor that the marker causes an invalidation too
	if err := w.Leases.Mark(ctx, w.Keys.Full(key), marker, w.LeaseTTL); err != nil {
		if !send.NeedsOperator(err) {
			return false, node.Outage(ctx, err, "the value is not stored, and Config.Store was not called")
		}
		marker = "" // go on without a marker: a full Redis must not block writes to the database
	}
	return w.storeUnder(ctx, marker, key, value, &s)
}

// storeUnder calls Store, and then replaces the marker with the value if the key still holds the marker.
//
// In every other case, including an error or an empty marker, storeUnder deletes the key. If the marker is gone,
// another writer has overlapped. The two writers may have reached the database in one order and Redis in the other, and
// only the database knows which was last.
func (w *Writer) storeUnder(
	ctx context.Context, marker, key string, value erased.Value, s *Encoded,
) (stored bool, err error) {
	full := w.Keys.Full(key)
	lasting, cancel := untilDeadline(ctx)
	defer cancel()
	uncommitted, err := w.callStore(ctx, key, value)
	stored = err == nil
	if stored {
		s.uncommitted = uncommitted
		err = w.encodeSaved(key, value, s)
	}
	if uncommitted && w.LoaderInfo.HasLoader() {
		s.TTL = min(s.TTL, w.LeaseTTL) // the transaction may roll back, so reload the item soon
	}
	if err == nil && marker != "" {
		replaced, redisErr := false, w.Tombstones.WriteLag(lasting, full)
		if redisErr == nil {
			replaced, redisErr = w.Redis.WriteThrough(full, s.Data, s.TTL, func() (bool, error) {
				return w.Leases.Replace(lasting, full, marker, s.Data, s.TTL)
			})
		}
		if replaced {
			return true, nil
		}
		if redisErr != nil {
			err = fmt.Errorf("the source was written, and Redis may not hold the value: %w", redisErr)
		}
	}
	return stored, errs.Join(err, w.delete(lasting, full))
}

// callStore is callSource for Store. In a scope it also defers an invalidation, because the transaction may roll back.
// That needs a loader, which restores the item.
func (w *Writer) callStore(ctx context.Context, key string, value erased.Value) (uncommitted bool, err error) {
	deferred := w.LoaderInfo.Configured && w.defers(ctx, key)
	uncommitted, err = w.callSource(ctx, key, func(ctx context.Context) error { return w.Store(ctx, key, value) })
	if uncommitted && !deferred {
		w.warnOfUncommitted(ctx)
	}
	return uncommitted, err
}

// callSource calls Store or Remove, and reports whether the function has used a transaction from the caller's context.
// If the function fails with its context, its write may still commit, so the key is deleted again later.
func (w *Writer) callSource(
	ctx context.Context, key string, do func(context.Context) error,
) (uncommitted bool, err error) {
	write, began := w.Contexts.NewWrite(ctx), time.Now()
	err = do(write)
	timedOut := time.Since(began) >= w.LoadTimeout || errors.Is(err, context.DeadlineExceeded)
	if err != nil && (timedOut || send.Expired(ctx)) {
		w.Redis.ScheduleSecondDeletion([]string{w.Keys.Full(key)}, 0)
	}
	return write.End(), err
}

// encodeSaved encodes a value again after Store, because an ORM writes generated columns into the model that it saves.
func (w *Writer) encodeSaved(key string, value erased.Value, s *Encoded) error {
	entry, err := w.Expiry.Of(key, value)
	if err == nil {
		s.Data, err = w.Codec.EncodeWritten(key, value)
	}
	if err != nil {
		return fmt.Errorf("the source was written, and Redis cannot hold what Config.Store made of the value: %w", err)
	}
	if entry != s.entry {
		s.TTL = w.Expiry.Remote(entry, s.override)
	}
	return nil
}

func (w *Writer) put(ctx context.Context, full string, s l2.Setting) error {
	if err := w.Tombstones.WriteLag(ctx, full); err != nil {
		return w.dropUnwritten(ctx, full, err)
	}
	// The callback runs only if the write finishes after its caller has returned.
	err := w.Redis.Put(ctx, full, s.Data, s.TTL, func(err error) {
		w.Node.Overwritten(full)
		switch {
		case !w.LoaderInfo.Configured: // do not delete: Redis may hold the only copy
		case err != nil: // the value may still reach Redis, and overwrite a later write
			w.Redis.QueueDelete(full)
		default: // the late value may have overwritten the caller's next write
			_ = w.delete(context.Background(), full) // a failed deletion is queued and retried
		}
	})
	if ctx.Err() != nil && errors.Is(err, background.Cause(ctx)) {
		return err // the write continues in the background
	}
	err = w.dropUnwritten(ctx, full, err)
	w.deleteAfterBreak(ctx, []string{full}, one(err))
	return err
}

// dropUnwritten deletes the old value of a key whose write failed, if the item can be loaded again. After a network
// error, it queues the deletion. It returns the write's error.
func (w *Writer) dropUnwritten(ctx context.Context, full string, cause error) error {
	const consequence = "the value may not be stored"
	switch {
	case cause == nil || !w.LoaderInfo.HasLoader():
		return node.Outage(ctx, cause, consequence)
	case !reply.IsNetworkError(cause):
		return errs.Join(node.Outage(ctx, cause, consequence), w.delete(ctx, full))
	case errors.Is(cause, errs.ErrClosed):
		w.Redis.QueueDelete(full) // Close makes a last attempt, or the queue logs the loss
		return errs.Pending(cause)
	}
	queued := w.Redis.QueueDelete(full)
	return node.Outage(ctx, errs.Unaccepted(cause, queued), consequence)
}

// deleteAfterBreak sends the pending deletions at once if a write has failed only on a broken connection. Redis is
// probably healthy, and a serverless platform may freeze the process as soon as the call returns.
func (w *Writer) deleteAfterBreak(ctx context.Context, full []string, failures Failures) {
	if slices.ContainsFunc(failures, send.ConnectionBroke) {
		w.Redis.TryPending(ctx, full)
	}
}

// pendingOnlyIf hides ErrPending in the final result of a Set or Update whose Store has failed or was not called.
func (w *Writer) pendingOnlyIf(stored bool, failures Failures) Failures {
	if w.Store == nil || stored {
		return failures
	}
	return errs.Unfinished(failures)
}

// Failures has an error or nil for each key of a write. It may be nil if no key failed.
type Failures = []error

func one(err error) Failures {
	if err == nil {
		return nil
	}
	return Failures{err}
}

// untilDeadline returns a context that ignores the cancellation of ctx but keeps its deadline. After the deadline,
// package l2 finishes the command in the background.
func untilDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithoutCancel(ctx), func() {}
}
