package reqctx

import (
	"context"
	"errors"
	"time"
)

// Foreign says whether a loader's error is the end of somebody else's context. A dataloader or a singleflight inside
// the loader runs one query for several callers, with the context of the first.
type Foreign uint8

const (
	notForeign Foreign = iota
	ofStarter          // the request that started the load has ended, so the error concerns only that request
	ofUnknown          // another load or request may have ended, or the loader fails that way by itself
)

// maxRetries bounds the further loads for a loader that always fails with a context's error.
const maxRetries = 2

// Retries reports whether a reader starts over, after it has already done that so often. A nested read leaves a doubtful
// error to the outermost read, because the retries of all levels would multiply.
func (f Foreign) Retries(before int, isNested bool) bool {
	return f == ofStarter || f == ofUnknown && before < maxRetries && !isNested
}

// Is reports whether the error may be somebody else's.
func (f Foreign) Is() bool { return f != notForeign }

// IsUnknown reports whether the end of the load's own request does not explain the error.
func (f Foreign) IsUnknown() bool { return f == ofUnknown }

// Foreign judges the error of the loader, which has returned.
func (l *Load) Foreign(err error) Foreign {
	cancelled, expired := errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded)
	if !cancelled && !expired || l.outlasted.Load() {
		return notForeign
	}
	request, hasStarter := l.origin.(*Request)
	switch {
	case hasStarter && request.endedWith(err):
		return ofStarter
	case cancelled, !l.deadline.IsZero(): // other loads then have their callers' deadlines too
		return ofUnknown
	}
	return notForeign
}

// endedWith reports whether the caller's context has ended in the way that an error says.
func (r *Request) endedWith(err error) bool {
	if errors.Is(err, context.DeadlineExceeded) {
		return !r.deadline.IsZero() && !time.Now().Before(r.deadline)
	}
	return r.GaveUp()
}

// Returned records that the loader has returned or was abandoned. ctx is the context that Watch got.
func (l *Load) Returned(ctx context.Context) {
	deadline, _ := ctx.Deadline()
	l.outlasted.Store(ctx.Err() != nil || !time.Now().Before(deadline))
}
