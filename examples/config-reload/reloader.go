package main

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

const (
	reloadTopic   = "reload"
	reloadTimeout = 10 * time.Second
	reloadPause   = time.Second // between two reloads, and before a retry
)

// A reloader calls reload after messages and gaps, one call at a time.
type reloader struct {
	reload  func(context.Context) error
	pending chan struct{} // holds at most one signal
}

// newReloader subscribes first and loads afterwards, so that no change falls between the two steps.
func newReloader(ctx context.Context, bus *broadcast.Bus, reload func(context.Context) error) (*reloader, error) {
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	r := &reloader{reload: reload, pending: make(chan struct{}, 1)}
	subscription, err := bus.Subscribe(ctx, reloadTopic, broadcast.Handler{
		Message: func(context.Context, broadcast.Message) error {
			r.signal()
			return nil
		},
		Gap: func(_ context.Context, gap broadcast.Gap) {
			if gap.MustFlush() {
				r.signal()
			}
		},
	}, broadcast.ReceiveOwn()) // the publisher reloads too
	if err != nil {
		return nil, err
	}
	if err := reload(ctx); err != nil {
		return nil, errors.Join(err, subscription.Close(ctx))
	}
	return r, nil
}

func (r *reloader) signal() {
	select {
	case r.pending <- struct{}{}:
	default: // the pending reload will also see this change
	}
}

// run reloads until ctx ends.
func (r *reloader) run(ctx context.Context) {
	for {
		select {
		case <-r.pending:
		case <-ctx.Done():
			return
		}
		attempt, cancel := context.WithTimeout(ctx, reloadTimeout)
		err := r.reload(attempt)
		cancel()
		if err != nil && ctx.Err() == nil {
			slog.Warn("the reload failed, and will be retried", "error", err)
			r.signal()
		}
		select {
		case <-time.After(reloadPause):
		case <-ctx.Done():
			return
		}
	}
}
