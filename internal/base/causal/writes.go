package causal

import (
	"context"
	"sync/atomic"
)

type writesKey struct{}

type record struct {
	wrote atomic.Bool
	outer *record // the record of an enclosing WatchWrites, or nil
}

// WatchWrites returns a context that records whether a call with it has written to Redis. Package session reads that.
func WatchWrites(ctx context.Context) context.Context {
	return context.WithValue(ctx, writesKey{}, &record{outer: recordOf(ctx)})
}

// NoteWrite records a write. A failed write counts too, because Redis may have executed it.
func NoteWrite(ctx context.Context) {
	for r := recordOf(ctx); r != nil; r = r.outer {
		r.wrote.Store(true)
	}
}

// AnyWrite reports whether a write was noted since WatchWrites.
func AnyWrite(ctx context.Context) bool {
	r := recordOf(ctx)
	return r != nil && r.wrote.Load()
}

func recordOf(ctx context.Context) *record {
	r, _ := ctx.Value(writesKey{}).(*record)
	return r
}
