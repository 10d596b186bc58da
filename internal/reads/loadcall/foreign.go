package loadcall

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/internal/values/reqctx"
)

// Foreign says whether a loader has failed because another caller's context has ended. That happens if a dataloader or
// a singleflight inside the loader runs one query for several callers, with the context of the first.
type Foreign uint8

// The sources of a failure.
const (
	notForeign Foreign = iota
	OfStarter          // the request that started the load has ended, so the error concerns only that request
	OfUnknown          // another load or request may have ended, or the error is the loader's own
)

// maxRetries limits the retries of a loader that always fails with a context's error.
const maxRetries = 2

// Retries reports whether a reader loads again after this error, given its earlier retries. A read inside a loader
// leaves an OfUnknown error to the outermost read, because the retries of all levels would multiply.
func (f Foreign) Retries(before int, isNested bool) bool {
	return f == OfStarter || f == OfUnknown && before < maxRetries && !isNested
}

// Is reports whether the error may come from another caller's context.
func (f Foreign) Is() bool { return f != notForeign }

// classify says whether a loader's error is Foreign. Call it only if the loader's own context had not ended.
func classify(err error, starter *reqctx.Request, load *reqctx.Load) Foreign {
	cancelled, expired := errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded)
	switch {
	case !cancelled && !expired:
		return notForeign
	case expired && starter.Expired(), !expired && starter.GaveUp():
		return OfStarter
	case cancelled, load.InheritsDeadline(): // a timeout may then be another caller's too
		return OfUnknown
	}
	return notForeign
}
