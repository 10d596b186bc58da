package pending

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// IsClosing reports whether Close has begun.
func (q *Queue) IsClosing() bool { return q.closing.Load() }

// namedKeys is how many pending keys the error of Close names.
const namedKeys = 10

// Close waits until the pending invalidations are delivered or ctx ends. It logs how many are left, and returns an
// error that lists them. Every invalidation gets one attempt even after ctx has ended. Deletions that the ACL denies
// get only that attempt. Close never waits for Redis beyond the end of grace.
func (q *Queue) Close(ctx, grace context.Context) error {
	q.mu.Lock()
	q.closing.Store(true)
	q.wake.Give()
	ended, stop := q.ended, q.stop
	q.mu.Unlock()
	if ended == nil {
		return nil
	}
	attempt := q.Attempt("")
	if _, limited := ctx.Deadline(); !limited {
		attempt.Wait(ctx)
		q.warnOfEndlessClose(ctx)
	}
	_ = background.Wait(ctx, ended) // the error is reported below, if anything is left
	attempt.Wait(grace)
	if q.hasMarkers() {
		_ = background.Wait(grace, ended)
	}
	stop()
	_ = background.Wait(grace, ended) // a command on an exclusive connection cannot be cancelled
	lost, err := q.undelivered(ctx)
	if err != nil { // a deferred Close drops its error
		q.config.Logger.Error("nearcache: an invalidation is lost: Close could not deliver it, "+
			"so other nodes may serve an old value until its TTL ends", slog.Int("lost", lost))
	}
	return err
}

// undelivered returns the number of pending invalidations and, if there are any, an error that lists them.
func (q *Queue) undelivered(ctx context.Context) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	left := len(q.keys) + len(q.prefixes)
	if left == 0 {
		return 0, nil
	}
	examples := slices.Collect(maps.Keys(q.prefixes))
	for key := range q.keys {
		if len(examples) == len(q.prefixes)+namedKeys {
			break
		}
		examples = append(examples, key)
	}
	slices.Sort(examples)
	subject := "invalidations are"
	if left == 1 {
		subject = "invalidation is"
	}
	return left, fmt.Errorf("nearcache: %d %s still pending, and other nodes may read stale values under %.200q: %w",
		left, subject, examples, cmp.Or(background.Cause(ctx), q.blocked))
}

// warnOfEndlessClose warns that a Close without a deadline will block until Redis or the bus is back. It logs nothing
// for deletions that the ACL denies, because Close does not wait for those.
func (q *Queue) warnOfEndlessClose(ctx context.Context) {
	q.mu.Lock()
	left, denied := len(q.keys)+len(q.prefixes), q.blocked != nil
	q.mu.Unlock()
	if left > 0 && !denied && ctx.Err() == nil {
		q.config.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
			"nearcache: Close is waiting until Redis or the bus accepts the pending invalidations: "+
				"give its context a deadline to limit that", slog.Int("pending", left))
	}
}
