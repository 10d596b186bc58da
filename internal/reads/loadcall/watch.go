package loadcall

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/values/reqctx"
)

// A watch is the context of a running function. It records whether the function checks for cancellation.
type watch struct {
	context.Context
	load *reqctx.Load

	cancelled atomic.Bool
	obeyed    atomic.Bool // the function has called Done or Err
}

// ValuesSource implements background.Transparent.
func (w *watch) ValuesSource() context.Context { return w.Context }

func (w *watch) Done() <-chan struct{} {
	w.obeyed.Store(true)
	return w.Context.Done()
}

func (w *watch) Err() error {
	w.obeyed.Store(true)
	return w.Context.Err()
}

// cancel ends the function's context, because nobody wants its result.
func (w *watch) cancel() {
	w.cancelled.Store(true)
	w.load.Cancel()
}

// mayHaveStopped reports whether the context may have stopped the function, for any reason. Past the deadline, that
// needs no call of Done or Err, because a driver may have copied the deadline to its socket.
func (w *watch) mayHaveStopped() bool {
	deadline, _ := w.Deadline()
	return time.Until(deadline) <= 0 || w.Context.Err() != nil && w.obeyed.Load()
}

// mayBeCut reports whether cancel may have made the function return an incomplete result. A function that has ignored
// its context has not.
func (w *watch) mayBeCut() bool { return w.cancelled.Load() && w.obeyed.Load() }
