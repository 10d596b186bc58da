package readthrough

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/background"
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

// stayedAlone reports whether the read has run only on the caller's goroutine, so that nothing else refers to it.
func (c *caller) stayedAlone() bool { return c.request == nil }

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
