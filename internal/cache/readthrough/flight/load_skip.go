package flight

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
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
func (d *Driver) skipLoad(ctx context.Context, f *Flight) bool {
	if !d.plan.Rules.Shared() && f.Ended() {
		d.cleanUp(f)
		return true // its only reader has left
	}
	if d.plan.Rules.Shared() && d.needsReader(f) && !d.Runner.Readers.Wanted(f.Key) {
		d.end(f, miss.Outcome{Err: miss.ErrDropped})
		return true
	}
	if d.plan.Foreground && d.FailSafe != nil && d.fetcher.ExpectsFallback(&f.Fetch) {
		if last := d.FailSafe.Peek(f.Key); last.Backoff != nil && d.plan.MayPause(last) {
			d.end(f, miss.Outcome{Err: last.Backoff, Failure: miss.Failure{Kind: miss.BackedOff}})
			return true
		}
	}
	if err := background.Cause(ctx); err != nil {
		d.end(f, miss.Outcome{Err: err})
		return true
	}
	return d.plan.Rules.Shared() && (d.takeShared(f) || d.endWithL1Only(f) || d.endIfOuterLeft(f) || d.endIfTooLate(f))
}

// endIfOuterLeft ends the flight of a loader's read, if that read has returned while the flight waited for another
// load. Other readers of the flight start over. Otherwise a load cycle would never end:
//
//  1. The loader of A reads A. That read's flight waits for the running load, and the read fails with ErrLoadCycle.
//  2. The load fails, and stores nothing.
//  3. The waiting flight finds the key empty, and calls the loader of A.
func (d *Driver) endIfOuterLeft(f *Flight) (ended bool) {
	return d.plan.Nested && f.waited && d.caller.left.Load() && d.end(f, miss.Outcome{Err: miss.ErrDropped})
}

// endIfTooLate ends a flight that has waited for a load in vain, and can no longer call its own loader, as with
// RequestScoped after its leader has returned. Other readers of the flight retry, as they would after its attempt to
// load. Otherwise such flights could pile up while the database hangs:
//
//  1. A load ends without a result, and the flights that have waited for it wake.
//  2. The flight of a reader that still waits gets the claim, so the others wait again.
//  3. That reader leaves too, and its load ends without a result.
func (d *Driver) endIfTooLate(f *Flight) (ended bool) {
	waitedInVain := f.awaitedResult() != nil
	callerLeft := d.plan.Origin == nil && d.caller.left.Load()
	return waitedInVain && callerLeft && d.Borrow().TooLate() && d.end(f, miss.Outcome{Err: miss.ErrDropped})
}

// needsReader reports whether a flight's load may start only for a reader. That is so if Redis could not store the
// result, or if the load would only restart a load that was cancelled.
func (d *Driver) needsReader(f *Flight) bool {
	awaited := f.awaitedResult()
	restarts := awaited != nil && awaited.Discarded && d.plan.Priority != loadcall.Background
	return restarts || f.Reply.State == l2.Unavailable
}
