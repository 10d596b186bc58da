// Package causal marks a context whose reads must see every write from before some moment: an [Event], or the start of
// a loader. Package loadcall interprets the marks. This package imports no cache, so that the bus can use it.
//
// All marks share one context key and one counter, so a hit pays for at most one search of its context.
//
// In the other direction, [WatchWrites] tells a session that its request has written.
package causal

import (
	"context"
	"sync/atomic"
	"time"
)

// Fresh is the staleness bound of a read that must see every write acknowledged before it began.
//
// The bound is negative because the clock can be coarse. A heartbeat, a write and the read can all fall into one tick,
// so a watermark equal to the start of the read proves nothing. Only a later watermark does, or a fence that the read
// has waited for.
const Fresh = -time.Nanosecond

// An Event is the arrival of a message or of a session's request. Its sender may have written before sending it.
type Event struct {
	At        time.Time
	OfSession bool
}

type markKey struct{}

// inUse counts the marks of the process between Begin and End. While the count is 0, a hit skips the search.
var inUse struct {
	_     [64]byte // padding, so that the counter shares its CPU cache line with no other variable
	marks atomic.Int64
	_     [56]byte
}

// Any reports whether any mark is in use. It is cheap enough for the hit path.
func Any() bool { return inUse.marks.Load() != 0 }

// Begin returns a context with a mark, which is an *Event or a *loadcall.Call. Call End once for each Begin.
func Begin(ctx context.Context, mark any) context.Context {
	inUse.marks.Add(1)
	return context.WithValue(ctx, markKey{}, mark)
}

// End ends the use of a mark. Later reads with its context may overlook it.
func End() { inUse.marks.Add(-1) }

// Of returns the innermost mark of a context, or nil.
func Of(ctx context.Context) any {
	if !Any() {
		return nil
	}
	return ctx.Value(markKey{})
}

// Without returns a context that has no mark.
func Without(ctx context.Context) context.Context { return context.WithValue(ctx, markKey{}, nil) }

type exemptKey struct{}

// Exempt returns a context for Bus.Subscribe, whose handler then gets no marks. It is for the library's own handlers.
// They read no cache, and their marks would slow down every hit of the process.
func Exempt(ctx context.Context) context.Context { return context.WithValue(ctx, exemptKey{}, true) }

// IsExempt reports whether a context comes from Exempt.
func IsExempt(ctx context.Context) bool { return ctx.Value(exemptKey{}) != nil }
