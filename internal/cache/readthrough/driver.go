package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/reqctx"
)

// borrow returns the values of the caller's context, in a form that other goroutines may use. It creates that form on
// first use, so a read that stays on the caller's goroutine does not pay for it.
func (r *read) borrow() *reqctx.Request {
	if r.caller.request == nil {
		r.caller.request = r.Contexts.Borrow(r.ctx)
	}
	return r.caller.request
}

// origin returns where the read's loaders get their context values.
func (r *read) origin() reqctx.Origin {
	if r.plan.origin != nil {
		return r.plan.origin
	}
	return r.borrow()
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

// loadsOnConnection reports whether the loader is known to take the reader's transaction or connection.
func (r *read) loadsOnConnection() bool {
	return r.plan.origin == nil && r.Contexts.Any() && r.borrow().UsesConnection()
}
