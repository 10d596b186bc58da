package background

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// Cause returns the error of a call whose context has ended, or nil. The library uses it in place of context.Cause.
//
// A caller's cause is often the error of another call: errgroup cancels all reads with the first ErrNotFound. That must
// not look like this call's own result. So the error matches ctx.Err() and the caller's cause, but not the library's
// sentinels or a Config.NotFound inside that cause. A cause that the library has set itself, with WithCancelCause or
// WithTimeoutCause, is returned unchanged.
func Cause(ctx context.Context) error {
	ended := ctx.Err()
	if ended == nil {
		return nil
	}
	cause := context.Cause(ctx)
	if own, ok := cause.(*ownCause); ok { //nolint:errorlint // a wrapped one has passed through the caller's code
		return own.error
	}
	if cause == nil || cause == ended { //nolint:errorlint // the context has no cause of its own
		return ended
	}
	return &endedError{ended: ended, err: cause}
}

// MaskCause applies the rule of Cause to the error of code that got the caller's context, such as Config.Store. Such
// code may return the context's cause, as net/http does. MaskCause returns any other error unchanged.
func MaskCause(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if e, ok := Cause(ctx).(*endedError); ok && errors.Is(err, e.err) { //nolint:errorlint // Cause has just made it
		return &endedError{ended: e.ended, err: err}
	}
	return err
}

// IsEnded reports whether err is the error that Cause or MaskCause returns for a context with a caller's cause. It does
// not unwrap err.
func IsEnded(err error) bool {
	_, ok := err.(*endedError) //nolint:errorlint // the caller unwraps
	return ok
}

// WithCancelCause is context.WithCancelCause for causes that the library sets. Cause returns those unchanged.
func WithCancelCause(parent context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	return ctx, func(cause error) { cancel(own(cause)) }
}

// An ownCause marks a cause that the library has set.
type ownCause struct{ error }

func own(cause error) error {
	if cause == nil || cause == context.Canceled { //nolint:errorlint // these two need no mark
		return nil
	}
	return &ownCause{cause}
}

func (e *ownCause) Unwrap() error { return e.error }

// An endedError is the error of a context that the caller has canceled with a cause. It has no Unwrap method, because
// errors.Is would then find the library's sentinels in that cause.
type endedError struct {
	ended error // context.Canceled or context.DeadlineExceeded
	err   error // the cause, or an error that wraps it
}

func (e *endedError) Error() string { return e.ended.Error() + ": " + e.err.Error() }

func (e *endedError) Is(target error) bool {
	if other, ok := target.(*endedError); ok { // compare the causes, because each call of Cause makes a new endedError
		return errors.Is(e.err, other.err)
	}
	return target == e.ended || errors.Is(e.err, target) && !e.hides(target)
}

// hides reports whether matching target would make the cause look like the call's own result. If the cause is a
// not-found error, its other parts are hidden too, such as an sql.ErrNoRows that a loader has joined with ErrNotFound.
func (e *endedError) hides(target error) bool {
	isPartOfAbsence := errs.IsAbsence(e.err) && !errs.IsAbsence(target)
	return errs.IsSentinel(target) || errs.IsNotFound(target) || isPartOfAbsence
}

// As finds nothing in a cause that is a not-found error, because some programs recognize such errors by their type.
func (e *endedError) As(target any) bool { return !errs.IsAbsence(e.err) && errors.As(e.err, target) }
