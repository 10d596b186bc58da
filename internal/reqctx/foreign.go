package reqctx

import (
	"context"
	"errors"
	"time"
)

// Foreign says whether a loader has failed because another caller's context has ended. That happens if a dataloader or
// a singleflight inside the loader runs one query for several callers, with the context of the first.
type Foreign uint8

const (
	notForeign Foreign = iota
	ofStarter          // the request that started the load has ended, so the error concerns only that request
	ofUnknown          // another load or request may have ended, or the error is the loader's own
)

// maxRetries limits the retries of a loader that always fails with a context's error.
const maxRetries = 2

// Retries reports whether a reader loads again after this error, given its earlier retries. A read inside a loader
// leaves an ofUnknown error to the outermost read, because the retries of all levels would multiply.
func (f Foreign) Retries(before int, isNested bool) bool {
	return f == ofStarter || f == ofUnknown && before < maxRetries && !isNested
}

// Is reports whether the error may come from another caller's context.
func (f Foreign) Is() bool { return f != notForeign }

// CancelledFromOutside reports whether the loader's error is a cancellation that neither the end of its own context nor
// the end of its request explains.
func (l *Load) CancelledFromOutside(err error) bool {
	return errors.Is(err, context.Canceled) && l.Foreign(err) == ofUnknown
}

// Foreign classifies the error that the loader has returned.
func (l *Load) Foreign(err error) Foreign {
	cancelled, expired := errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded)
	if !cancelled && !expired || l.outlasted.Load() {
		return notForeign
	}
	switch {
	case l.origin.endedWith(err):
		return ofStarter
	case cancelled, !l.deadline.IsZero(): // a timeout may be another caller's too, if loads inherit deadlines
		return ofUnknown
	}
	return notForeign
}

// endedWith reports whether the caller's context has ended as err says: by its deadline, or by cancellation.
func (r *Request) endedWith(err error) bool {
	if errors.Is(err, context.DeadlineExceeded) {
		return !r.deadline.IsZero() && !time.Now().Before(r.deadline)
	}
	return r.GaveUp()
}

// Returned records whether the loader's ctx had ended when it returned or was abandoned. No error is then Foreign.
func (l *Load) Returned(ctx context.Context) {
	deadline, _ := ctx.Deadline()
	l.outlasted.Store(ctx.Err() != nil || !time.Now().Before(deadline))
}
