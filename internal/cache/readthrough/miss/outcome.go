package miss

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
)

// An Outcome is how a flight ended.
type Outcome struct {
	Value   erased.Value
	Absent  bool // the item does not exist; Err is an ErrNotFound
	Err     error
	Failure Failure             // more about Err
	Stale   *loadcall.Staleness // set if the loader has read a stale value from a cache

	// These fields describe the result of a fetch.
	Reply    *l2.Reply // what the Redis key holds
	Expired  bool      // the value has passed its own expiry, so it answers only reads without a loader
	Followed bool      // the result was found in Redis or L1 after a wait for a load

	// These fields describe the result of a load.
	LoadedBy ReadID          // the reader whose loader returned the result, if that is known: see Plan.Reader
	Stored   bool            // Redis accepted the loaded value
	InTx     bool            // the loader has used its caller's transaction
	Source   loadcall.Source // where NeedsPrimary has sent the loader

	// Private is the result behind ErrDropped, if only the reader whose loader has run may get it: see
	// flight/uncommitted.go.
	Private *Outcome

	// Reloadable means that the result was fit for Redis, or that a write has ended the load's lease. Otherwise another
	// load would probably store nothing either. Only store.LeaseStrategy sets it.
	Reloadable bool
}

// IsSuccess reports whether the outcome is a value or a not-found result that every reader may take.
func (o *Outcome) IsSuccess() bool { return errs.Failure(o.Err) == nil && o.Stale == nil && !o.Expired }

// Doubtful reports whether the error is a timeout that may come from another request's deadline, or from the loader.
func (o *Outcome) Doubtful() bool {
	return o.Failure.Foreign.Is() && errors.Is(o.Err, context.DeadlineExceeded)
}

// A Failure tells the readers of a flight whether its error concerns them too: see readthrough/retry.go.
type Failure struct {
	Kind FailureKind

	// These fields describe an error of the loader.
	Keys    int              // the size of the loader call if that call failed as a whole, and otherwise 0
	Owner   *reqctx.Request  // the request in whose transaction the load failed, or nil
	Foreign loadcall.Foreign // whether the load failed because another request's context ended
}

// A FailureKind marks the failures that fail-safe or a retry treats specially.
type FailureKind uint8

// These are the kinds of failure.
const (
	Ordinary  FailureKind = iota
	BackedOff             // the loader was not called, and the error is its last failure: see FailSafe.RetryAfter
	WrongType             // the Redis key holds another type than string; fail-safe must not hide that error
	NoRows                // the loader has returned sql.ErrNoRows or the like; fail-safe must not serve a deleted row
	Uncached              // the read has no loader, and Redis lacks the item; fail-safe does not answer such a miss
)

// ErrDropped ends a flight that was dropped from a queue, or whose result was discarded. Readers that still want the
// key start a new flight.
var ErrDropped = fmt.Errorf("nearcache: the load was dropped, because its caller has left: %w",
	context.DeadlineExceeded)

// ContextError returns the error of a context for which send.Expired is true. The deadline may have passed while
// ctx.Err is still nil.
func ContextError(ctx context.Context) error {
	return cmp.Or(background.Cause(ctx), context.DeadlineExceeded)
}

// Dropped reports whether the flight's load was dropped or discarded.
func (o *Outcome) Dropped() bool { return o.Err == ErrDropped } //nolint:errorlint // a loader's own error may wrap it

// IsCoverable reports whether the outcome is a failure in whose place fail-safe may answer.
func (o *Outcome) IsCoverable() bool {
	isMiss := errors.Is(o.Err, errs.ErrNotFound) || o.Failure.Kind == Uncached || o.Failure.Kind == NoRows
	isFinal := errors.Is(o.Err, errs.ErrClosed) || o.Failure.Kind == WrongType
	return o.Err != nil && !isMiss && !isFinal
}
