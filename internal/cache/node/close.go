package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// Close implements Client.Close. It also cleans up after a failed Open.
func (n *Node) Close(ctx context.Context) error {
	if !n.closed.CompareAndSwap(false, true) {
		return background.Wait(ctx, n.done)
	}
	defer close(n.done)

	// After ctx has ended, the remaining steps share one RemoteTimeout. Its last quarter is reserved for step 7.
	grace := n.RemoteTimeout * 3 / 4
	graceOver, cancelGrace := outlast(ctx, grace)
	defer cancelGrace()
	overdue, cancel := outlast(ctx, n.RemoteTimeout)
	defer cancel()

	// 1. Stop serving from L1. A hit does not check n.closed, and invalidations stop arriving in step 7.
	n.Servers.Suspend()

	// 2. Start to send the pending invalidations, because a stuck loader may use up all the time in step 4.
	store := n.Remote
	store.PendingDeletions.Attempt("")
	store.PendingAnnouncements.Attempt("")

	// 3. Stop the loops, which would otherwise add work and invalidations while steps 4 and 5 wait.
	stopping := joinNew(ctx, n.Mirrors.close(ctx), n.Background.Stop(ctx))
	store.StopWatchingFailovers(ctx)

	// 4. Wait for running loads and writes, because each one that fails can leave a pending invalidation.
	running := n.Work.Close(ctx, grace)

	// 5. Deliver the invalidations. A second deletion becomes a pending one, and each deletion queues an announcement.
	// The registrations of per-key tracking come last, because they only waste memory in Redis.
	store.FlushSecondDeletions(ctx)
	undeleted := store.PendingDeletions.Close(ctx, graceOver)
	unannounced := store.PendingAnnouncements.Close(ctx, graceOver)
	store.Registrations.Flush(graceOver)

	// 6. Release the readers that still wait, and shut the caches down. Until now, steps 4 and 5 could report events.
	n.wakeAll()
	for _, c := range n.Caches.All() {
		c.Shutdown()
	}

	// 7. Close the connections, which step 5 needed, even through a failover. That can be slow: rueidis waits a second
	// for each connection to an unresponsive server, and a dial may run the user's code.
	closed := make(chan error, 1)
	go func() {
		following := n.topology.Stop(overdue) // first, so that no server opens while the others close
		closed <- joinNew(ctx, following, n.Peers.Close(ctx), n.Servers.Close(ctx))
	}()
	var closing error
	select {
	case closing = <-closed:
	case <-overdue.Done():
		closing = fmt.Errorf("nearcache: connections are still closing in the background: %w", background.Cause(ctx))
	}
	// A write that has outlasted step 4 fails now, and logs its lost invalidation. The program must not exit before that.
	_ = n.Work.Close(overdue, 0)

	// 8. Release L1 and the instruments last, because the connections' callbacks use them.
	n.Local.Close()
	closing = errors.Join(closing, n.Telemetry.Close())
	return joinNew(ctx, errors.Join(running, undeleted, unannounced), stopping, closing)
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
