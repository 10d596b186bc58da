package readthrough

import (
	"context"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// logIfHidden logs the failure of a load if no reader gets the error. That happens if the load ran in the background,
// if its readers have left, or if fail-safe answers them.
func (r *read) logIfHidden(ctx context.Context, attempts []*attempt) {
	if ctx.Err() != nil || r.Scope.Err() != nil { // the library has cancelled the load
		return
	}
	for _, a := range attempts {
		if errs.Failure(a.err) == nil || a.foreign.Is() {
			continue
		}
		unawaited := (r.plan.priority == inflight.Background || r.caller.left.Load()) && !r.awaited(a.flight)
		covered := r.plan.fallsBack && r.expectsFallback(a.flight)
		if (unawaited || covered) && r.failureLog.Allow(time.Second) {
			r.Node.Logger.LogAttrs(usercode.Advice(ctx), slog.LevelError,
				"nearcache: a loader failed, and no caller got the error: check the loader and its source",
				append([]slog.Attr{slog.String("cache", r.Keys.Cache)}, r.Describe(a.err)...)...)
		}
	}
}
