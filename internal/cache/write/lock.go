package write

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/localcache"
)

// lockFleet waits until no other update of the item runs in the fleet. The caller releases the lock, also after an error.
//
// The last holder may have changed the source without deleting an older value that a reader had loaded meanwhile. If the lock is
// dirty, lockFleet deletes the key in its place.
func (w *Writer) lockFleet(ctx context.Context, key string, lock *l2.Lock) (Failures, error) {
	for acquired, since := false, localcache.Now(); !acquired; {
		var err error
		if acquired, err = w.awaitLock(ctx, key, lock, since); err != nil {
			return nil, err
		}
	}
	if lock.Dirty && w.LoaderInfo.HasLoader() {
		failures, err := w.change(ctx, []string{key}, func(full []string) Failures { return one(w.delete(ctx, full[0])) },
			func(ctx context.Context, full []string) error {
				_ = w.Node.Announce(ctx, full) // the update reads Redis, so it need not wait for a pending announcement
				return nil
			})
		if failures != nil || err != nil {
			return failures, err
		}
	}
	lock.Dirty = false
	return nil, nil
}

// crowdedPause keeps waiters from trying in a loop: see l2.Lock.Crowded.
const crowdedPause = 10 * time.Millisecond

// awaitLock tries to acquire the lock. If another update holds it, awaitLock returns when the lock has changed or expired.
func (w *Writer) awaitLock(
	ctx context.Context, key string, lock *l2.Lock, since localcache.Instant,
) (acquired bool, err error) {
	pushed, release := w.Watch(strings.TrimPrefix(lock.Key, w.Keys.Prefix)) // before the try, so that no push is missed
	defer release()
	if err := cmp.Or(w.Check(key), background.Cause(ctx)); err != nil {
		return false, err
	}
	acquired, wait, err := lock.TryAcquire(ctx)
	switch {
	case err != nil && (reply.IsError(err) || send.Expired(ctx)):
		return false, fmt.Errorf("nearcache: cache %q: update: %w", w.Keys.Cache, err)
	case err != nil:
		return false, w.Node.Unavailable(w.Keys.Cache, err)
	case !acquired:
		select {
		case <-pushed:
			if lock.Crowded() {
				_ = background.Pause(ctx, crowdedPause) // the next try reports the end of ctx
			}
		case <-ctx.Done():
		case <-time.After(w.Pushes.PollInterval(lock.Key, since, min(wait, w.LeaseTTL)+time.Millisecond)):
		}
	}
	return acquired, nil
}
