package loadcall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

const (
	// maxGrace is how long Run still waits after the timeout, so that the function can return its own error.
	maxGrace = 100 * time.Millisecond

	// maxStuck limits the abandoned calls of a cache that still run. At the limit, new calls fail, so that a function
	// which ignores its context cannot leak goroutines without end. The alert NearcacheLoadsStuck repeats it.
	maxStuck = 1000
)

// abandonedLogs is no field of Kind, so that the test of the manual finds its messages.
var abandonedLogs = map[*Kind]string{
	Loader:  "nearcache: a loader did not return after Config.LoadTimeout and was abandoned: make it obey its context",
	Compute: "nearcache: Compute did not return after Config.Timeout and was abandoned: make it obey its context",
}

// Blocked returns why no call can start, or nil.
func (r *Runner) Blocked() error {
	stuck, c := r.Stuck.Load(), &r.config
	if stuck < maxStuck {
		return nil
	}
	return fmt.Errorf("nearcache: cache %q: %d calls of %s are stuck past Config.%s, "+
		"so no further one starts: make it obey its context", c.Cache, stuck, c.function, c.option)
}

// invoke runs a job's function on its own goroutine. It returns the results, or an error for each key if the function
// is stuck.
func (r *Runner) invoke(worker context.Context, w *watch, call *Call, job Job) []Result {
	c, ctx := &r.config, w.Context
	if err := r.Blocked(); err != nil {
		return FailAll(job.Keys, err)
	}
	deadline, function := time.Now().Add(c.Timeout), job.Function
	done := usercode.Go(func() []Result {
		results := function(w, call, call.keys)
		if job.FailsIfCut && w.mayHaveStopped() {
			failCutResults(ctx, results)
		}
		timeout := errs.Timeout{Cache: c.Cache, Function: c.function, Option: c.option, Limit: c.Timeout}
		for i := range results {
			results[i].Err = timeout.Explain(ctx, results[i].Err)
		}
		return results
	}, func(ending *usercode.Ending) []Result { return FailAll(call.keys, c.Panicked(c.function, ending)) })

	for keepAliveAt := job.KeepAliveAt; ; keepAliveAt = c.KeepAlive() {
		var keepAlive <-chan time.Time
		if keepAliveAt != 0 {
			keepAlive = time.After(keepAliveAt.Sub(localcache.Now()))
		}
		select {
		case results := <-done:
			return results
		case <-keepAlive:
		case <-ctx.Done():
			results, cause := r.awaitLate(worker, deadline, done)
			if cause != nil {
				return FailAll(job.Keys, r.abandon(ctx, w.load, done, cause))
			}
			return results
		}
	}
}

// failCutResults fails the results of a function that has returned after the end of its context, and may have taken a
// cancelled query for the end of its rows. An absence always fails. The values stand if the function fails other
// keys, so a batch that is too large for its timeout still advances with each try.
func failCutResults(ctx context.Context, results []Result) {
	cut := fmt.Errorf("the loader returned after its context had ended, so its result may be incomplete: %w",
		cmp.Or(background.Cause(ctx), context.DeadlineExceeded))
	reportsFailure := slices.ContainsFunc(results, func(r Result) bool { return errs.Failure(r.Err) != nil })
	for i, r := range results {
		isAbsent := errors.Is(r.Err, errs.ErrNotFound) || r.Err == nil && r.Value.IsNil()
		if isAbsent || !reportsFailure {
			results[i] = Result{Err: cut}
		}
	}
}

// awaitLate waits for a function whose context has ended, until the grace after its deadline is over. It returns the
// results, or the reason to abandon the function.
func (r *Runner) awaitLate(worker context.Context, deadline time.Time, done <-chan []Result) (_ []Result, cause error) {
	grace := maxGrace
	if r.config.shortGrace {
		grace = min(grace, r.config.Timeout/10)
	}
	if !r.config.abandonsOnClose {
		worker = context.Background()
	}
	limit, stop := context.WithDeadline(worker, deadline)
	defer stop()
	select {
	case results := <-done:
		return results, nil
	case <-limit.Done():
	}
	select {
	case results := <-done:
		return results, nil
	case <-time.After(grace):
		return nil, background.Cause(limit)
	}
}

// abandon counts a call as stuck until it returns, and returns the error for its readers. The caller of a
// request-scoped load still waits for that call: see reqctx.Load.Abandon.
func (r *Runner) abandon(ctx context.Context, load *reqctx.Load, done <-chan []Result, cause error) error {
	c := &r.config
	r.Abandoned.Add(1)
	stuck := r.Stuck.Add(1)
	returned := load.Abandon()
	go func() {
		<-done
		r.Stuck.Add(-1)
		returned()
	}()
	if !errors.Is(cause, errs.ErrClosed) && r.stuckLog.Allow(time.Second) {
		c.Logger.LogAttrs(usercode.Advice(ctx), slog.LevelError, abandonedLogs[c.Kind],
			slog.String("cache", c.Cache), slog.Int64("stuck", stuck))
	}
	return fmt.Errorf("nearcache: cache %q: "+c.abandoned, c.Cache, c.Timeout, cause)
}
