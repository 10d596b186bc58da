package readthrough

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/telemetry"
)

// errDiscardedSpan is what telemetry reports for a load whose result is discarded. It must not look like a LoadTimeout.
var errDiscardedSpan = fmt.Errorf("nearcache: the load was cancelled, or its caller has left: %w", context.Canceled)

// load makes one loader call for the attempts, and sets their outcomes. A loader that panics or hangs only fails these
// attempts. load reports false if the result must be discarded: the load was cancelled, or the loader could not get a
// context value of its request.
func (d *Driver) load(ctx context.Context, call loaderCall, slot *loadcall.Ticket) (usable bool) {
	attempts := call.attempts
	job := loadcall.Job{
		Function: d.loader.callLoader, Origin: d.origin(), Slot: slot, Audience: d.audienceOf(attempts),
		Keys: make([]string, 0, len(attempts)), Claims: make([]*loadcall.Claim, 0, len(attempts)),
		CancelAfter: call.flights[0].short.limit, KeepAliveAt: firstKeepAlive(attempts),
	}
	// A tagged item can be in a batch under two Redis keys, if its tag was invalidated meanwhile. Load it only once.
	first := make(map[string]*attempt, len(attempts))
	for _, a := range attempts {
		if key := d.Keys.User(a.key); first[key] == nil {
			job.Keys, first[key] = append(job.Keys, key), a
		}
		if a.claim != nil {
			job.Claims = append(job.Claims, &a.claim.Claim)
		}
	}

	var span telemetry.Load
	called := d.Runner.Run(ctx, job, func(ctx context.Context, _ *loadcall.Call) context.Context {
		f := attempts[0].Fetch
		ctx = d.loader.withPrevious(d.plan.scope.Attach(ctx), f.key, f.Key, f.previous)
		ctx, span = d.Telemetry.StartLoad(ctx, d.Keys.Cache)
		return ctx
	})
	if called.Discarded {
		span.End(errDiscardedSpan)
		return false
	}
	var firstErr error
	for i, key := range job.Keys {
		a := first[key]
		a.setOutcome(d.loader.outcomeOfLoad(a.key, &called, called.Results[i]))
		firstErr = cmp.Or(firstErr, errs.Failure(a.outcome.err))
	}
	for _, a := range attempts {
		a.setOutcome(first[d.Keys.User(a.key)].outcome)
	}
	d.storer.takeTTLLimits(called.TTLLimits, attempts)
	span.End(firstErr)
	return true
}

// logIfHidden logs the failure of a load if no reader gets the error. That happens if the load ran in the background,
// if its readers have left, or if fail-safe answers them.
func (d *Driver) logIfHidden(ctx context.Context, attempts []*attempt) {
	if ctx.Err() != nil || d.Lifetime.Err() != nil { // the library has cancelled the load
		return
	}
	for _, a := range attempts {
		if errs.Failure(a.outcome.err) == nil || a.outcome.failure.foreign.Is() {
			continue
		}
		abandoned := d.caller.left.Load() && a.outcome.failure.kind != noRows // a missing row is no fault
		unawaited := (d.plan.priority == loadcall.Background || abandoned) && !d.hasReader(a.Key)
		covered := d.plan.fallsBack && a.outcome.failure.kind != noRows && d.fetcher.expectsFallback(a.Fetch)
		if (unawaited || covered) && d.failureLog.Allow(time.Second) {
			d.Logger.LogAttrs(usercode.Advice(ctx), slog.LevelError,
				"nearcache: a loader failed, and no caller got the error: check the loader and its source",
				append([]slog.Attr{slog.String("cache", d.Keys.Cache)}, d.Errors.Describe(a.outcome.err)...)...)
		}
	}
}
