package readthrough

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/reqctx"
)

// An outcome is how a flight ended.
type outcome struct {
	value   erased.Value
	absent  bool // the item does not exist; err is an ErrNotFound
	err     error
	failure failure             // more about err
	stale   *loadcall.Staleness // set if the loader has read a stale value from a cache

	// These fields describe the result of a fetch.
	reply    *l2.Reply // what the Redis key holds
	expired  bool      // the value has passed its own expiry, so it answers only reads without a loader
	followed bool      // the result was found in Redis or L1 after a wait for a load

	// These fields describe the result of a load.
	loadedBy readID // the reader whose loader returned the result, if that is known: see plan.reader
	stored   bool   // Redis accepted the loaded value
	inTx     bool   // the loader has used its caller's transaction

	// private is the result behind errDropped, if only the reader whose loader has run may get it: see keepPrivate.
	private *outcome

	// reloadable means that the result was fit for Redis, or that a write has ended the load's lease. Otherwise another
	// load would probably store nothing either. Only leaseStrategy sets it.
	reloadable bool
}

// isSuccess reports whether the outcome is a value or a not-found result that every reader may take.
func (o *outcome) isSuccess() bool { return errs.Failure(o.err) == nil && o.stale == nil && !o.expired }

// doubtful reports whether the error is a timeout that may come from another request's deadline, or from the loader.
func (o *outcome) doubtful() bool {
	return o.failure.foreign.Is() && errors.Is(o.err, context.DeadlineExceeded)
}

// A failure tells the readers of a flight whether its error concerns them too: see decideRetry.
type failure struct {
	kind failureKind

	// These fields describe an error of the loader.
	keys    int              // the size of the loader call if that call failed as a whole, and otherwise 0
	owner   *reqctx.Request  // the request in whose transaction the load failed, or nil
	foreign loadcall.Foreign // whether the load failed because another request's context ended
}

type failureKind uint8

const (
	ordinary  failureKind = iota
	backedOff             // the loader was not called, and the error is its last failure: see FailSafe.RetryAfter
	wrongType             // the Redis key holds another type than string; fail-safe must not hide that error
	noRows                // the loader has returned sql.ErrNoRows or the like; fail-safe must not serve a deleted row
	uncached              // the read has no loader, and Redis lacks the item; fail-safe does not answer such a miss
)

// errDropped ends a flight that was dropped from a queue, or whose result was discarded. Readers that still want the
// key start a new flight.
var errDropped = fmt.Errorf("nearcache: the load was dropped, because its caller has left: %w", context.DeadlineExceeded)

// contextError returns the error of a context for which send.Expired is true. The deadline may have passed while
// ctx.Err is still nil.
func contextError(ctx context.Context) error {
	return cmp.Or(background.Cause(ctx), context.DeadlineExceeded)
}

// dropped reports whether the flight's load was dropped or discarded.
func (o *outcome) dropped() bool { return o.err == errDropped } //nolint:errorlint // a loader's own error may wrap it

// isCoverable reports whether the outcome is a failure in whose place fail-safe may answer.
func (o *outcome) isCoverable() bool {
	isMiss := errors.Is(o.err, errs.ErrNotFound) || o.failure.kind == uncached || o.failure.kind == noRows
	isFinal := errors.Is(o.err, errs.ErrClosed) || o.failure.kind == wrongType
	return o.err != nil && !isMiss && !isFinal
}
