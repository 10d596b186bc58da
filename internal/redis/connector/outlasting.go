package connector

import (
	"context"
	"sync/atomic"
	"time"
)

// An Outlasting is a call whose commands go on after its caller has left.
type Outlasting struct {
	Deadline time.Time // the caller's

	counted atomic.Pointer[Connector] // see enterShared
}

type outlastingKey struct{}

// Attach returns the context for the call's commands.
func (o *Outlasting) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, outlastingKey{}, o)
}

// Leave reports that the caller no longer waits.
func (o *Outlasting) Leave() {
	if c := o.counted.Swap(nil); c != nil {
		c.sharing.Add(-1)
	}
}

func outlastingOf(ctx context.Context) *Outlasting {
	call, _ := ctx.Value(outlastingKey{}).(*Outlasting)
	return call
}

func callersDeadline(ctx context.Context) (deadline time.Time, ok bool) {
	if call := outlastingOf(ctx); call != nil {
		return call.Deadline, true
	}
	return ctx.Deadline()
}
