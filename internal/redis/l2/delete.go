package l2

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/reqctx"
)

// RunDetached runs do to completion, but returns as soon as ctx ends. deleted lists the keys that do deletes.
// They are announced when do ends, if the caller has left by then.
func (r *Store) RunDetached(ctx context.Context, do func(context.Context) error, deleted ...string) error {
	if ctx.Done() == nil {
		return do(ctx)
	}
	request := reqctx.Borrow(ctx)
	defer request.Leave()
	ended := make(chan error, 1)
	r.Work.More()
	background.Go(func() {
		defer r.Work.End()
		ended <- do(request)
	})
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	if len(deleted) > 0 {
		end := r.Undelivered.BeginDelete(deleted)
		r.Work.More()
		go func() {
			defer r.Work.End()
			_ = r.Undelivered.retryLater(<-ended, deleted...) // the caller has left
			r.evictUnpushed(deleted...)                       // a deletion that fails may have removed some keys too
			end()
			_ = r.AnnounceDeleted(context.Background(), deleted, 0) // it is queued after a failure
		}()
	}
	return &detachedError{background.Cause(ctx)}
}

// A detachedError means that the caller's context ended while the operation goes on.
type detachedError struct{ cause error }

func (e *detachedError) Error() string { return e.cause.Error() }
func (e *detachedError) Unwrap() error { return e.cause }

// DeleteWithTombstones deletes keys from Redis, even if ctx ends first, and queues the deletions that fail. Their gone tombstones get a TTL
// of at least gone. It returns nil, or one result per key.
func (r *Store) DeleteWithTombstones(ctx context.Context, keys []string, gone time.Duration) []error {
	if !r.hasRedis() { // without Redis, the announcement is all there is
		return nil
	}
	if ctx.Done() != nil && ctx.Err() == nil && gone == 0 && len(keys) == 1 {
		sent, err := r.deleteInline(ctx, keys[0])
		if err != nil {
			return []error{r.Undelivered.retryLater(err, keys...)}
		}
		if sent {
			return nil
		}
	}
	var each []error
	err := r.RunDetached(ctx, func(ctx context.Context) error {
		if len(keys) == 1 || !r.Servers.Slotted() {
			all, err := r.Tombstones.writeForKeys(ctx, keys, gone)
			if err != nil {
				return err
			}
			return r.delete(ctx, all)
		}
		if results := r.deleteByShard(ctx, keys, gone); cmp.Or(results...) != nil {
			for i, err := range results {
				results[i] = r.Undelivered.retryLater(err, keys[i])
			}
			each = results
		}
		return nil
	}, keys...)
	if err != nil { // each must not be read: the deletions may still be running
		return slices.Repeat([]error{r.Undelivered.retryLater(err, keys...)}, len(keys))
	}
	return each
}

// deleteByShard deletes keys after their tombstones, and returns one result per key. A shard that fails holds up no other.
func (r *Store) deleteByShard(ctx context.Context, keys []string, gone time.Duration) []error {
	results := make([]error, len(keys))
	_ = servers.Split(keys, r.Servers.Owners(keys), func(_ *servers.Server, indexes []int, own []string) error {
		all, err := r.Tombstones.writeForKeys(ctx, own, gone)
		failures := slices.Repeat([]error{err}, len(own))
		if err == nil {
			failures = r.DeleteEach(ctx, all)
		}
		for n, i := range indexes {
			results[i] = failures[n]
		}
		return nil
	})
	return results
}

// deleteInline deletes a key on the caller's goroutine, if the key needs no tombstones, nothing is pending, and the
// node is busy or the server is near. After false the key may still exist, and the caller must delete it.
func (r *Store) deleteInline(ctx context.Context, key string) (sent bool, err error) {
	if r.Undelivered.Waiting.Load() > 0 {
		return false, nil
	}
	if lag, gone := r.Caches.TombstoneTTLs(key); lag > 0 || gone > 0 {
		return false, nil
	}
	s := r.Servers.Of("", key)
	if batched := s.Send.BatchWrite(s.Send.Redis, 0); batched != nil {
		return r.deleteBatched(ctx, batched, key)
	}
	return s.Pushes() && s.Status().RoundTrip <= time.Millisecond && s.Send.DeleteInline(ctx, key), nil
}

// deleteBatched is deleteInline for a busy node.
func (r *Store) deleteBatched(ctx context.Context, batched *send.BatchedWrite, key string) (sent bool, err error) {
	err = batched.Delete(ctx, key)
	switch {
	case !batched.Abandoned():
		return err == nil, nil // the next attempt may find a new connection or primary
	case ctx.Err() == nil: // RemoteTimeout has passed
		return true, err
	}
	finish := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, r.RemoteTimeout)
		defer cancel()
		return batched.Wait(ctx)
	}
	return true, r.RunDetached(ctx, finish, key)
}

// retryLater queues keys if their deletion has failed, and returns the error for the caller.
func (u *Undelivered) retryLater(cause error, keys ...string) error {
	if cause == nil || errors.Is(cause, errs.ErrClosed) {
		return cause
	}
	pending := pendingKey{remaining: 1}
	if reply.IsDenied(cause) {
		pending.denied = time.Now()
	}
	_, pending.inFlight = errors.AsType[*detachedError](cause)
	queued := u.enqueue(pending, keys...)
	return errs.Unaccepted(cause, queued)
}

// delete deletes keys and returns the first error.
func (r *Store) delete(ctx context.Context, keys []string) error {
	if r.Servers.Slotted() {
		return reply.FirstError(r.DeleteEach(ctx, keys)...)
	}
	s := r.Servers.Of("", keys[0])
	for batch := range slices.Chunk(keys, send.MaxBatchKeys) { // a DEL blocks the server
		err := send.RepeatIfBroken(ctx, r.RemoteTimeout, func() error { return s.Send.Delete(ctx, batch) })
		if s.Send.Refusals.Record(ctx, send.Deletions, batch[0], err); err != nil {
			return err
		}
	}
	return nil
}

// DeleteEach deletes keys in pipelined batches, and returns one result per key.
func (r *Store) DeleteEach(ctx context.Context, keys []string) []error {
	return lists.Map(r.eachRepeated(ctx, "PIPELINE DEL", keys, func(redis rueidis.Client, i int) rueidis.Completed {
		return redis.B().Del().Key(keys[i]).Build()
	}), rueidis.RedisResult.Error)
}

// eachRepeated is each for deletions and tombstones, which may be executed twice: see send.RepeatIfBroken.
func (r *Store) eachRepeated(ctx context.Context, operation string, keys []string, command send.Builder) []rueidis.RedisResult {
	results, open := make([]rueidis.RedisResult, len(keys)), make([]int, len(keys))
	for i := range open {
		open[i] = i
	}
	_ = send.RepeatIfBroken(ctx, r.RemoteTimeout, func() (broken error) {
		sent := open
		open = nil
		build := func(redis rueidis.Client, n int) rueidis.Completed { return command(redis, sent[n]) }
		for n, result := range r.each(ctx, true, operation, lists.Pick(keys, sent), build) {
			results[sent[n]] = result
			if err := result.Error(); err != nil && send.ConnectionBroke(err) {
				open, broken = append(open, sent[n]), err
			}
		}
		return broken
	})
	return results
}
