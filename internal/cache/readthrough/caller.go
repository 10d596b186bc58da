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

// A caller is what the background goroutines of a read know about the call that started the read. They must not use the
// caller's context, because a web framework may reuse that context for another request after the call.
type caller struct {
	// Only the caller's goroutine writes these fields: see readers.go.
	batch         []keyRead // nil once joinReaders has counted the caller as a reader of its keys
	joined        []localcache.Key
	answeredEarly bool            // fail-safe has answered the caller while a flight was still running
	reclaimed     bool            // the caller has taken its transaction back from the read's loads: see connection.go
	hedgeRequest  *reqctx.Request // the request of hedged loads that must end with the call, or nil: see hedgeInCall

	request *reqctx.Request // the caller's context values; borrow sets it before any goroutine starts
	left    atomic.Bool     // the caller has returned, perhaps early with fail-safe's answers

	mu         sync.Mutex
	goroutines int                       // how many goroutines this read runs, besides the caller's
	cancels    []context.CancelCauseFunc // cancel the goroutines that must end when the caller returns
}

// borrow returns the values of the caller's context, in a form that other goroutines may use. It creates that form on
// first use, so a read that stays on the caller's goroutine does not pay for it.
func (r *read) borrow() *reqctx.Request {
	if r.caller.request == nil {
		r.caller.request = r.Contexts.Borrow(r.ctx)
	}
	return r.caller.request
}

// stayedAlone reports whether the read has run only on the caller's goroutine, so that nothing else refers to it.
func (c *caller) stayedAlone() bool { return c.request == nil }

// origin returns where the read's loaders get their context values.
func (r *read) origin() reqctx.Origin {
	if r.plan.origin != nil {
		return r.plan.origin
	}
	return r.borrow()
}

// leave ends the caller's part in the read. It is the last step on the caller's goroutine.
func (r *read) leave() {
	c := &r.caller
	defer r.leaveReaders()
	if c.stayedAlone() {
		return
	}
	// Leave comes first: it may wait for a query in the caller's transaction, which a cancellation would break.
	c.request.Leave()
	if c.hedgeRequest != nil {
		c.hedgeRequest.Leave()
	}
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

// spawn continues the read on a new goroutine. It reports false if the cache is closed, unless the read already has a
// goroutine, whose work Close lets finish. If the read stores nothing in Redis, as with NoStore, the goroutine is
// cancelled when the caller returns.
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

// detach runs a stage for some flights on a new goroutine. If the cache is closed, the flights fail with ErrClosed.
func (r *read) detach(flights []*flight, stage func(context.Context)) {
	if !r.spawn(func(ctx context.Context) { r.guarded(flights, func() { stage(ctx) }) }) {
		r.fail(flights, errs.ErrClosed)
	}
}
