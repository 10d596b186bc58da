package write

import (
	"cmp"
	"context"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/deferral"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// Delete deletes items in Redis. With fromSource, it first calls Remove to delete them in the database, and deletes
// them in Redis even if Remove fails.
func (w *Writer) Delete(ctx context.Context, keys []string, fromSource bool) (Failures, error) {
	for _, key := range keys {
		if err := w.Check(key); err != nil {
			return nil, err
		}
	}
	if len(keys) == 0 {
		return nil, nil
	}
	if !w.Node.Begin() {
		return nil, errs.ErrClosed
	}
	defer w.Node.End()
	if fromSource && w.Remove != nil {
		return w.removeThrough(ctx, keys), nil
	}
	return w.invalidate(ctx, keys), nil
}

// removeThrough calls Remove for each key, and then invalidates the keys, even those for which Remove has failed. After
// ctx has ended, a batch starts no further Remove, and does not invalidate the remaining keys.
func (w *Writer) removeThrough(ctx context.Context, keys []string) Failures {
	failures, skipped := make(Failures, len(keys)), make([]bool, len(keys))
	w.Contexts.ForEach(ctx, len(keys), func(i int) {
		if len(keys) > 1 && ctx.Err() != nil {
			failures[i], skipped[i] = background.Cause(ctx), true
			return
		}
		failures[i] = w.callRemove(ctx, keys[i])
	})
	var started []int
	for i := range keys {
		if !skipped[i] {
			started = append(started, i)
		}
	}
	if len(started) == 0 {
		return failures
	}
	allRemoved := cmp.Or(failures...) == nil
	for n, err := range w.invalidate(ctx, lists.Pick(keys, started)) {
		failures[started[n]] = errs.Join(failures[started[n]], err)
	}
	if !allRemoved {
		return errs.Unfinished(failures)
	}
	return failures
}

// callRemove is callSource for Remove.
func (w *Writer) callRemove(ctx context.Context, key string) error {
	uncommitted, err := w.callSource(ctx, key, func(ctx context.Context) error { return w.Remove(ctx, key) })
	if uncommitted && !deferral.Of(ctx).IsOpen() {
		w.warnOfUncommitted(ctx)
	}
	return err
}

// invalidate deletes items in Redis and on all nodes, or defers that. The caller has called Node.Begin.
func (w *Writer) invalidate(ctx context.Context, keys []string) Failures {
	if w.defers(ctx, keys...) {
		return nil
	}
	return w.Redis.Delete(ctx, lists.Map(keys, w.Keys.Full), 0)
}

func (w *Writer) delete(ctx context.Context, full string) error {
	return cmp.Or(w.Redis.DeleteInRedis(ctx, []string{full}, 0)...)
}
