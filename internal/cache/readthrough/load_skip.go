package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// skipLoad ends a flight that must not call the loader, and reports whether it did. The reasons are:
//
//   - The flight has no reader left, and needs one: see needsReader.
//   - The key's last load failed within FailSafe.RetryAfter, and the key has a last good value.
//   - The context has ended.
//   - Another load has just produced a result that is recent enough for all the flight's readers.
//   - The flight may belong to a load cycle: see endIfOuterLeft.
//   - The flight has outlived the caller that its loader needs: see endIfTooLate.
func (e *executor) skipLoad(ctx context.Context, f *flight) bool {
	if !e.plan.strategy.shared() && f.Ended() {
		e.cleanUp(f)
		return true // its only reader has left
	}
	if e.plan.strategy.shared() && e.needsReader(f) && !e.Runner.Readers.Wanted(f.Key) {
		e.end(f, outcome{err: errDropped})
		return true
	}
	if e.plan.foreground && e.FailSafe != nil && e.expectsFallback(&f.Fetch) {
		if last := e.FailSafe.Peek(f.Key); last.Backoff != nil && e.mayPause(last) {
			e.end(f, outcome{err: last.Backoff, failure: failure{kind: backedOff}})
			return true
		}
	}
	if err := background.Cause(ctx); err != nil {
		e.end(f, outcome{err: err})
		return true
	}
	return e.plan.strategy.shared() && (e.takeShared(f) || e.endWithL1Only(f) || e.endIfOuterLeft(f) || e.endIfTooLate(f))
}

// endIfOuterLeft ends the flight of a loader's read, if that read has returned while the flight waited for another
// load. Other readers of the flight start over. Otherwise a load cycle would never end:
//
//  1. The loader of A reads A. That read's flight waits for the running load, and the read fails with ErrLoadCycle.
//  2. The load fails, and stores nothing.
//  3. The waiting flight finds the key empty, and calls the loader of A.
func (e *executor) endIfOuterLeft(f *flight) (ended bool) {
	return e.plan.nested && f.waited && e.caller.left.Load() && e.end(f, outcome{err: errDropped})
}

// endIfTooLate ends a flight that has waited for a load in vain, and can no longer call its own loader, as with
// RequestScoped after its leader has returned. Other readers of the flight retry, as they would after its attempt to
// load. Otherwise such flights could pile up while the database hangs:
//
//  1. A load ends without a result, and the flights that have waited for it wake.
//  2. The flight of a reader that still waits gets the claim, so the others wait again.
//  3. That reader leaves too, and its load ends without a result.
func (e *executor) endIfTooLate(f *flight) (ended bool) {
	waitedInVain := f.awaitedResult() != nil
	callerLeft := e.plan.origin == nil && e.caller.left.Load()
	return waitedInVain && callerLeft && e.borrow().TooLate() && e.end(f, outcome{err: errDropped})
}

// needsReader reports whether a flight's load may start only for a reader. That is so if Redis could not store the
// result, or if the load would only restart a load that was cancelled.
func (e *executor) needsReader(f *flight) bool {
	awaited := f.awaitedResult()
	restarts := awaited != nil && awaited.discarded && e.plan.priority != loadcall.Background
	return restarts || f.reply.State == l2.Unavailable
}
