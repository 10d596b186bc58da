package readthrough

import (
	"context"
	"sync/atomic"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// An executor runs the flights of one read from the fetch to the store. It owns their queue and its workers. Its
// goroutines may outlive the call, after which a web framework may reuse the caller's context for another request. So
// they cannot reach that context, and get its values from borrow.
type executor struct {
	*Pipeline
	plan     plan
	span     trace.SpanContext // the caller's
	timeouts send.Timeouts
	queue    queue
	caller   caller
}

// spawn continues the read on a new goroutine. It reports false if the cache is closed, unless the read already has a
// goroutine, whose work Close lets finish. If the read stores nothing in Redis, as with NoStore, the goroutine is
// cancelled when the caller returns.
func (e *executor) spawn(do func(context.Context)) (started bool) {
	c, request := &e.caller, e.borrow()
	run := func(ctx context.Context) {
		defer func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.goroutines--
		}()
		if e.plan.strategy.private() {
			ctx = c.untilLeft(ctx)
		}
		do(ctx)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.goroutines > 0 {
		e.Lifetime.GoOn(request, run)
	} else if !e.Lifetime.Go(request, run) {
		return false
	}
	c.goroutines++
	return true
}

// detach runs a step for some flights on a new goroutine. If the cache is closed, the flights fail with ErrClosed.
func (e *executor) detach(flights []*flight, do func(context.Context)) {
	if !e.spawn(func(ctx context.Context) { e.guarded(flights, func() { do(ctx) }) }) {
		e.fail(flights, errs.ErrClosed)
	}
}

// count increments a counter, unless the read is background work such as a refresh.
func (e *executor) count(counter *atomic.Uint64) {
	if e.plan.foreground {
		counter.Add(1)
	}
}
