package loadcall

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/base/causal"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Mark is the order that a context demands of its reads: see package causal. The zero Mark demands none.
type Mark struct {
	IsSet     bool
	IsMessage bool               // the reads follow a message, and not a session's token
	NotBefore localcache.Instant // the reads must see every write that was acknowledged before this instant
	Call      *Call              // the loader or Compute that makes the reads; nil for a causal.Event
}

// IsEvent reports whether the reads follow a message or a session's token.
func (m Mark) IsEvent() bool { return m.IsSet && m.Call == nil }

// MarkOf returns the mark of a context.
func MarkOf(ctx context.Context) Mark {
	switch found := causal.Of(ctx).(type) {
	case *causal.Event:
		return Mark{IsSet: true, IsMessage: !found.OfSession, NotBefore: localcache.At(found.At).Add(-causal.Fresh)}
	case *Call:
		if !found.ended.Load() {
			return Mark{IsSet: true, NotBefore: found.NotBefore, Call: found}
		}
	}
	return Mark{}
}

// A Handler has the times of the message handler that a read works for. Deadline is localcache.Never if it has none.
type Handler struct{ Arrived, Deadline localcache.Instant }

// HandlerOf returns the Handler of a handler's context, or of a Compute that runs only for that handler.
func HandlerOf(ctx context.Context) Handler {
	mark := MarkOf(ctx)
	h := Handler{Arrived: mark.NotBefore, Deadline: localcache.Never}
	if mark.Call != nil {
		h = mark.Call.Handler
	}
	if deadline, ok := ctx.Deadline(); ok {
		h.Deadline = min(h.Deadline, localcache.At(deadline))
	}
	return h
}

// CallOf returns the running loader call that a context belongs to, or nil.
func CallOf(ctx context.Context) *Call {
	if call, _ := causal.Of(ctx).(*Call); call != nil && !call.ended.Load() {
		return call
	}
	return nil
}

// Outside returns a context whose reads do not count as reads of the enclosing loader or handler. One use is background
// work, such as a refresh, that a loader's read starts but does not wait for.
func Outside(ctx context.Context) context.Context { return causal.Without(ctx) }
