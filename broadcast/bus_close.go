package broadcast

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// Close sends the queued messages, tells the other nodes that this node is leaving, ends every subscription and
// [Reloader], and closes the transport. It ends one subscription at a time, while the others still handle messages.
// It returns when no handler or other goroutine of the bus is running, so a handler must not call it. Later calls wait
// for the first call.
//
// If ctx ends first, the queued messages fail with [ErrUndelivered], and the error of Close names the unfinished work.
func (b *Bus) Close(ctx context.Context) error {
	b.mu.Lock()
	first := !b.closing
	b.closing = true
	subscriptions := slices.Collect(maps.Keys(b.subscriptions))
	reloaders := slices.Collect(maps.Keys(b.reloaders))
	b.mu.Unlock()
	if !first {
		if err := plumbing.Await(ctx, "broadcast: still closing", b.closed); err != nil {
			return err
		}
		return b.closeErr
	}
	defer close(b.closed)
	senders := b.closeSenders()
	b.stopHeartbeats()
	for _, r := range reloaders {
		r.cancel()
	}
	failures := []error{b.Flush(ctx)}
	b.sayGoodbye(ctx, senders)
	b.stopSending()
	for _, s := range subscriptions { // one at a time, so that Handler.Closed callbacks do not overlap
		failures = append(failures, s.Close(ctx))
	}
	for _, r := range reloaders {
		failures = append(failures, r.close(ctx))
	}
	failures = append(failures, b.options.Transport.Close(ctx))
	failures = append(failures, b.awaitSenders(ctx, senders))
	if b.ownTelemetry != nil {
		failures = append(failures, b.ownTelemetry.Close())
	}
	b.closeErr = errors.Join(failures...)
	return b.closeErr
}

func (b *Bus) isClosing() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.closing
}

// closeSenders makes all senders reject new messages, and returns them.
func (b *Bus) closeSenders() []*sender {
	// b.closing is already set, so no sender is created during this loop.
	var senders []*sender
	for _, s := range b.senders.Range {
		s.(*sender).close()
		senders = append(senders, s.(*sender))
	}
	return senders
}

// goodbyeTimeout limits how long Close tries to tell the other nodes that this node is leaving. It is short, because a
// lost goodbye only makes those nodes report a gap (possibly missed messages) to their subscribers.
const goodbyeTimeout = time.Second

// sayGoodbye sends a last heartbeat on each topic, which says that this node is leaving.
func (b *Bus) sayGoodbye(ctx context.Context, senders []*sender) {
	ctx, cancel := context.WithTimeout(ctx, goodbyeTimeout)
	defer cancel()
	var group sync.WaitGroup
	for _, s := range senders {
		group.Go(func() {
			if background.Wait(ctx, s.drained) == nil { // the goodbye must be the topic's last frame
				s.sendHeartbeat(ctx, true)
			}
		})
	}
	group.Wait()
}

// awaitSenders waits until all sending goroutines have ended. The transport is already closed, so they end soon.
func (b *Bus) awaitSenders(ctx context.Context, senders []*sender) error {
	return plumbing.Within(ctx, "broadcast: a frame is still being sent", func() {
		for _, s := range senders {
			<-s.drained
		}
		b.running.Wait() // safe: all senders are closed and idle, so none can start another goroutine
	})
}
