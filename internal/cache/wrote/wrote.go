// Package wrote records in a context that a call with that context has written to Redis. Package session reads the record.
package wrote

import (
	"context"
	"sync/atomic"
)

type key struct{}

type record struct {
	wrote atomic.Bool
	outer *record // the record of an enclosing Watch, or nil
}

// Watch returns a context that records writes.
func Watch(ctx context.Context) context.Context {
	return context.WithValue(ctx, key{}, &record{outer: recordOf(ctx)})
}

// Note records a write. A failed write counts too, because Redis may have executed it.
func Note(ctx context.Context) {
	for r := recordOf(ctx); r != nil; r = r.outer {
		r.wrote.Store(true)
	}
}

// Any reports whether a write was noted since Watch.
func Any(ctx context.Context) bool {
	r := recordOf(ctx)
	return r != nil && r.wrote.Load()
}

func recordOf(ctx context.Context) *record {
	r, _ := ctx.Value(key{}).(*record)
	return r
}
