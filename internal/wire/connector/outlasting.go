package connector

import (
	"context"
	"sync/atomic"
	"time"
)

// An Outlasting is a call that goes on waiting for its replies after its caller has left. Its commands are dropped
// instead if they have not entered a connection's queue by then. They would otherwise pile up behind a dial.
type Outlasting struct {
	deadline time.Time       // the caller's
	caller   context.Context // ends with Leave
	cancel   context.CancelFunc
	counted  atomic.Pointer[Connector] // see enterShared
}

// NewOutlasting returns a call whose caller waits until a deadline at most.
func NewOutlasting(deadline time.Time) *Outlasting {
	caller, cancel := context.WithCancel(context.Background())
	return &Outlasting{deadline: deadline, caller: caller, cancel: cancel}
}

type outlastingKey struct{}

// Attach returns the context for the call's commands.
func (o *Outlasting) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, outlastingKey{}, o)
}

// Leave reports that the caller no longer waits.
func (o *Outlasting) Leave() {
	o.cancel()
	o.uncount()
}

func (o *Outlasting) uncount() {
	if c := o.counted.Swap(nil); c != nil {
		c.sharing.Add(-1)
	}
}

func outlastingOf(ctx context.Context) *Outlasting {
	call, _ := ctx.Value(outlastingKey{}).(*Outlasting)
	return call
}

// callerOf returns the context that limits a call's waits before its commands are sent.
func callerOf(ctx context.Context) context.Context {
	if call := outlastingOf(ctx); call != nil {
		return call.caller
	}
	return ctx
}

func callersDeadline(ctx context.Context) (deadline time.Time, ok bool) {
	if call := outlastingOf(ctx); call != nil {
		return call.deadline, true
	}
	return ctx.Deadline()
}
