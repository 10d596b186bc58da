package flight

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// A caller is what a Driver knows about the call that started its read.
type caller struct {
	loan miss.Loan

	// Most misses need no count of readers. So AddReader makes it on first use, before any goroutine needs it. It then
	// clears batch, which only the caller's goroutine may use.
	batch   Batch
	counted []localcache.Key // the unanswered keys of batch

	left          atomic.Bool // the caller has returned, perhaps early with fail-safe's answers
	answeredEarly atomic.Bool // fail-safe has answered the caller while a flight was still running

	mu         sync.Mutex
	goroutines int                       // how many goroutines this read runs, besides the caller's
	cancels    []context.CancelCauseFunc // cancel the goroutines that must end when the caller returns
}

// A Batch is all that a Driver sees of its reader's keys.
type Batch interface {
	Unanswered() []localcache.Key
}

// RanInline reports whether the read has run only on the caller's goroutine, so that nothing else refers to it.
func (d *Driver) RanInline() bool { return !d.caller.loan.IsBorrowed() }

// NoteEarlyAnswer records that fail-safe has answered the caller while a flight was still running.
func (d *Driver) NoteEarlyAnswer() { d.caller.answeredEarly.Store(true) }

// EndCall records that the caller returns, and cancels the goroutines that end with it.
func (d *Driver) EndCall(cause error) {
	c := &d.caller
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

// Borrow returns the values of the caller's context, in a form that other goroutines may use.
func (d *Driver) Borrow() *reqctx.Request { return d.caller.loan.Borrow() }

// Origin returns where the read's loaders get their context values.
func (d *Driver) Origin() *reqctx.Request {
	if d.plan.Origin != nil {
		return d.plan.Origin
	}
	return d.Borrow()
}
