package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

// Close implements Client.Close. After ctx has ended, all remaining steps share one RemoteTimeout. Its last quarter is
// reserved for closing the connections.
func (n *Node) Close(ctx context.Context) error {
	if !n.closed.CompareAndSwap(false, true) {
		return background.Wait(ctx, n.done)
	}
	defer close(n.done)
	n.Servers.Suspend()
	// Send pending invalidations first, because a stuck loader may use up all the time.
	n.Remote.PendingDeletions.Attempt("")
	n.Remote.PendingAnnouncements.Attempt("")
	grace := n.RemoteTimeout * 3 / 4
	graceOver, cancelGrace := outlast(ctx, grace)
	defer cancelGrace()
	overdue, cancel := outlast(ctx, n.RemoteTimeout)
	defer cancel()
	stopping := joinNew(ctx, n.Mirrors.close(ctx), n.Background.Stop(ctx))
	unfinished := n.Remote.Close(ctx, graceOver, grace)
	n.wakeAll()
	for _, c := range n.Caches.All() {
		c.Shutdown()
	}
	return joinNew(ctx, unfinished, stopping, n.disconnect(ctx, overdue))
}

// disconnect closes the connections, and then L1. It stops waiting for the connections when overdue ends. Closing can
// be slow: rueidis waits a second for each connection to an unresponsive server, and a dial may run the user's code.
func (n *Node) disconnect(ctx, overdue context.Context) (err error) {
	n.Servers.Suspend() // L1 must stop serving before invalidations stop arriving
	closed := make(chan error, 1)
	go func() {
		stopping := n.topology.Stop(overdue) // first, so that no server opens while the others close
		closed <- joinNew(ctx, stopping, n.Peers.Close(ctx), n.Servers.Close(ctx))
	}()
	select {
	case err = <-closed:
	case <-overdue.Done():
		err = fmt.Errorf("nearcache: connections are still closing in the background: %w", background.Cause(ctx))
	}
	n.Local.Close()
	return errors.Join(err, n.Telemetry.Close())
}

// outlast returns a context that ends the duration by after ctx has ended.
func outlast(ctx context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		_ = background.Pause(later, by)
		cancel()
	})
	return later, func() {
		stop()
		cancel()
	}
}

// joinNew joins errors to err. It skips an error that only repeats that ctx has ended.
func joinNew(ctx context.Context, err error, others ...error) error {
	for _, other := range others {
		isRepeat := ctx.Err() != nil && errors.Is(err, ctx.Err()) && errors.Is(other, ctx.Err())
		if !isRepeat {
			err = errors.Join(err, other)
		}
	}
	return err
}
