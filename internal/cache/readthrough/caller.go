package readthrough

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// A caller is what the goroutines of a read know of the call that started it. They must not use its context, because
// a framework may reuse that for another request.
type caller struct {
	// Only the caller's goroutine writes these: see readers.go.
	batch         []keyRead // nil once its keys are demanded
	joined        []localcache.Key
	answeredEarly bool // by fail-safe, while a flight still runs
	reclaimed     bool // the read's loads may no longer use the caller's connection: see connection.go

	request *reqctx.Request // borrow sets it before the read's first goroutine starts
	left    atomic.Bool     // the caller has its answers, which fail-safe may have given early

	mu         sync.Mutex
	goroutines int                       // of this read, besides the caller's
	cancels    []context.CancelCauseFunc // of the goroutines that end when the caller leaves
}

// borrow returns the values of the caller's context. A read that stays on the caller's goroutine never needs them.
func (r *read) borrow() *reqctx.Request {
	if r.caller.request == nil {
		r.caller.request = r.Contexts.Borrow(r.ctx)
	}
	return r.caller.request
}

// stayedAlone reports whether no other goroutine can refer to the read.
func (c *caller) stayedAlone() bool { return c.request == nil }

// origin returns where the read's loaders get their context values.
func (r *read) origin() reqctx.Origin {
	if r.plan.origin != nil {
		return r.plan.origin
	}
	return r.borrow()
}

// leave is the last step on the caller's goroutine.
func (r *read) leave() {
	c := &r.caller
	defer r.leaveReaders()
	if c.stayedAlone() {
		return
	}
	c.request.Leave() // first, because it may wait for a query that nothing must cancel
	c.end(background.Cause(r.ctx))
	if r.hedgeRead != nil {
		r.hedgeRead.caller.end(background.Cause(r.ctx))
	}
}

// end cancels the goroutines that end with the caller.
func (c *caller) end(cause error) {
	c.left.Store(true)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cancel := range c.cancels {
		cancel(cause)
	}
}

// untilLeft returns a context that also ends when the caller leaves.
func (c *caller) untilLeft(ctx context.Context) context.Context {
	ctx, cancel := background.WithCancelCause(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cancels = append(c.cancels, cancel)
	if c.left.Load() {
		cancel(context.Canceled)
	}
	return ctx
}

// spawn continues the read on a new goroutine. It reports false if the cache is closed, unless the read already runs on
// one. A load that stores nothing ends with its caller.
func (r *read) spawn(do func(context.Context)) (started bool) {
	c, request := &r.caller, r.borrow()
	run := func(ctx context.Context) {
		defer func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.goroutines--
		}()
		if r.plan.lease == noLease {
			ctx = c.untilLeft(ctx)
		}
		do(ctx)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.goroutines > 0 {
		r.Scope.GoOn(request, run)
	} else if !r.Scope.Go(request, run) {
		return false
	}
	c.goroutines++
	return true
}

// detach hands flights to a stage on a new goroutine.
func (r *read) detach(flights []*flight, stage func(context.Context)) {
	if !r.spawn(func(ctx context.Context) { r.guarded(flights, func() { stage(ctx) }) }) {
		r.fail(flights, errs.ErrClosed)
	}
}
