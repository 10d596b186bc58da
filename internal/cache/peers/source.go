package peers

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/tracking"
)

// Attach makes the link a server's source of invalidations. The server's shard must be empty. All servers share the link's watermark.
func (l *Link) Attach(t *servers.Tracking) servers.InvalidationSource {
	l.delivery.Lock()
	defer l.delivery.Unlock()
	if l.attached[t] = true; l.Status().Live {
		t.Subscribed(time.Now(), false)
	}
	return attachment{l, t}
}

// An attachment is a Link as one server sees it.
type attachment struct {
	*Link
	server *servers.Tracking
}

// Close detaches the server.
func (a attachment) Close(context.Context) error {
	a.delivery.Lock()
	defer a.delivery.Unlock()
	delete(a.attached, a.server)
	return nil
}

var errUnbounded = fmt.Errorf("%w: it has no fence unless Options.Tracking is RequireBus", errs.ErrNoRedis)

// Fence advances the watermark to the start of the call.
func (l *Link) Fence(ctx context.Context) error {
	if !l.Bounded {
		return errUnbounded
	}
	return l.fence(ctx, ctx)
}

// fence waits until limited ends. Unless the caller's ctx has ended, a failure counts as a disconnect, so that reads need not wait for fences of
// their own. The success of a later fence resumes L1, because no message is lost without a gap.
func (l *Link) fence(ctx, limited context.Context) error {
	began, number := time.Now(), l.fences.Add(1)
	err := l.subscription.Load().Fence(limited)
	if err == nil {
		err = l.refusal()
	}
	switch {
	case err == nil:
		l.confirm(number, began)
		return nil
	case ctx.Err() != nil:
		return err
	case l.suspend(number, err):
		l.Warn(ctx, "nearcache: the bus confirms no messages: L1 is suspended until it does", err)
	}
	return fmt.Errorf("%.0w%w", tracking.ErrLinkDown, err) // it matches ErrLinkDown without its text
}

// refusal returns an error while the broker does not accept this node's frames. It probably refuses the announcements
// of other nodes too, so its fences say nothing about their writes. A missing permission concerns only this node.
func (l *Link) refusal() error {
	err := l.Bus.SendError(l.Topic)
	if err == nil || errors.Is(err, broadcast.ErrRejected) {
		return nil
	}
	return fmt.Errorf("the broker accepts no messages: %s", err.Error()) // another call's deadline must not match
}

// firstFence tries until a fence succeeds, fails for good, or ctx ends. A broker may have no leader yet.
func firstFence(ctx context.Context, subscription *broadcast.Subscription) error {
	var backoff background.Backoff
	for {
		err := subscription.Fence(ctx)
		permanent := errors.Is(err, broadcast.ErrNoFence) || errors.Is(err, broadcast.ErrRejected) ||
			errors.Is(err, broadcast.ErrClosed)
		if err == nil || permanent || ctx.Err() != nil {
			return err
		}
		if !backoff.Wait(ctx) {
			return fmt.Errorf("%w: %w", background.Cause(ctx), err)
		}
	}
}

// mayResume reports whether L1 covers every fence that has failed. A session's request goes on after its fence has failed, and must not find
// an entry from before its write. The caller holds delivery.
func (l *Link) mayResume() bool { return l.covered >= l.failed }

func (l *Link) confirm(fence uint64, asOf time.Time) {
	l.delivery.Lock()
	defer l.delivery.Unlock()
	if l.covered = max(l.covered, fence); !l.Status().Live && !l.down && l.mayResume() {
		l.live(true)
	}
	for t := range l.attached {
		t.Confirm(asOf)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if asOf.After(l.status.AsOf) {
		l.status.AsOf = asOf
	}
}

// suspend records a failed fence. It marks a live link as down and reports true, unless L1 covers that fence by now.
func (l *Link) suspend(fence uint64, why error) bool {
	l.delivery.Lock()
	defer l.delivery.Unlock()
	if l.failed = max(l.failed, fence); !l.Status().Live || l.mayResume() || l.Servers.IsClosed() {
		return false
	}
	l.lost(why)
	return true
}

func (l *Link) heartbeatLoop(ctx context.Context) {
	timeout := max(tracking.DefaultDeadline, l.RemoteTimeout, l.MaxStaleness)
	for took := time.Duration(0); ; {
		select {
		case <-time.After(l.Heartbeat - took):
		case <-l.beatNow:
		case <-ctx.Done():
			return
		}
		l.mu.Lock()
		l.beating = time.Now()
		l.mu.Unlock()
		limited, cancel := context.WithTimeout(ctx, timeout)
		_ = l.fence(ctx, limited) // Status has the error
		cancel()
		l.mu.Lock()
		took = time.Since(l.beating)
		l.status.RoundTrip, l.beating = took/2, time.Time{} // readers count a fence as two round trips
		l.mu.Unlock()
	}
}
