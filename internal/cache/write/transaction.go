package write

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/usercode"
)

// deferInvalidation records an invalidation in the scope of ctx. It reports false if there is no open scope.
func (w *Writer) deferInvalidation(ctx context.Context, keys ...string) bool {
	return w.Defer != nil && w.Defer(ctx, keys...)
}

func (w *Writer) warnOfUncommitted(ctx context.Context) {
	w.warnOnce(ctx, &w.warned.uncommitted,
		"nearcache: Store or Remove writes in its caller's transaction, so the cache changes before the commit: "+
			"wrap the transaction in DeferInvalidations, or call Invalidate after the commit or rollback")
}

func (w *Writer) warnOfUpdateInTransaction(ctx context.Context) {
	w.warnOnce(ctx, &w.warned.updateInTransaction,
		"nearcache: Update in a transaction can lose an update, for example if the transaction lasts over 1 s: "+
			"to rule that out, read the row with SELECT ... FOR UPDATE, write it, and call Invalidate")
}

// warnOnce logs a warning unless warned is set, and sets it.
func (w *Writer) warnOnce(ctx context.Context, warned *atomic.Bool, message string) {
	if warned.CompareAndSwap(false, true) {
		w.Logger.LogAttrs(usercode.Advice(ctx), slog.LevelWarn, message, slog.String("cache", w.Keys.Cache))
	}
}
