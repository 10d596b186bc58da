package peers

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/causal"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/tracking"
)

// Subscribe starts receiving the messages of other nodes. With RequireBus, it also waits for a first fence to succeed,
// and starts the heartbeat. After a failure, call Close or SubscribeLater.
func (l *Link) Subscribe(ctx context.Context) error {
	siblings.add(l) // they need no broker
	if err := l.subscribe(ctx); err != nil {
		return err
	}
	if !l.RequireBus {
		return nil
	}
	if err := firstFence(ctx, l.subscription.Load()); err != nil {
		return fmt.Errorf("nearcache: Options.Tracking is RequireBus, which needs a fence of Options.Bus: %w", err)
	}
	l.loops.Start(l.heartbeatLoop)
	return nil
}

// subscribe makes one attempt, which waits for an unavailable broker until ctx ends.
func (l *Link) subscribe(ctx context.Context) error {
	handler := broadcast.Handler{Message: l.message, Gap: l.gap, Closed: l.closed}
	subscription, err := l.Bus.Subscribe(causal.Exempt(ctx), l.Topic, handler)
	if err != nil {
		return fmt.Errorf("nearcache: Options.Bus: %w", err)
	}
	l.subscription.Store(subscription)
	l.askBypasses()
	return nil
}

// SubscribeLater retries a failed Subscribe in the background, for a bus that only helps degraded nodes. The link is
// down until then, as in any outage of the broker.
func (l *Link) SubscribeLater(ctx context.Context, cause error) {
	var repeats errs.Repeats
	failed := func(ctx context.Context, err error) {
		l.setStatus(func(s *tracking.Status) {
			s.Live, s.LastError = false, err
			s.Epoch = 0 // the first subscription is no reconnect
		})
		if !l.BusClosed() && repeats.Logs(err.Error()) {
			l.Logger.WarnContext(ctx, "nearcache: the node has not subscribed to its bus; will try again",
				slog.String("broker", l.broker()), slog.String("error", err.Error()))
		}
	}
	failed(ctx, cause)
	l.loops.Start(func(ctx context.Context) {
		var backoff background.Backoff
		for !l.BusClosed() && backoff.Wait(ctx) {
			err := l.subscribe(ctx)
			if err == nil {
				l.subscribedLate()
				l.Logger.InfoContext(ctx, "nearcache: the node has subscribed to its bus")
				return
			}
			if ctx.Err() == nil {
				failed(ctx, err)
			}
		}
	})
}

// subscribedLate drops the entries whose invalidations the node may have missed, and marks the link as up. The new
// subscription may already have reported a disconnect, and even its end.
func (l *Link) subscribedLate() {
	l.delivery.Lock()
	defer l.delivery.Unlock()
	l.forget()
	if !l.down && !l.Status().Live {
		l.live(false)
	}
}

// Unsubscribed says for Health why SubscribeLater has not succeeded yet. Otherwise it returns "".
func (l *Link) Unsubscribed() string {
	if l == nil || l.subscription.Load() != nil {
		return ""
	}
	return fmt.Sprintf("the node has not subscribed to its bus on the broker %s: %v", l.broker(), l.Status().LastError)
}

// broker returns the broker's kind, and its address if the transport reports one.
func (l *Link) broker() string {
	broker := l.Bus.Capabilities()
	return strings.TrimSpace(broker.System + " " + broker.Address)
}

// Close ends the subscription, if there is one. The bus belongs to the caller.
func (l *Link) Close(ctx context.Context) error {
	if l == nil {
		return nil
	}
	siblings.remove(l)
	// Wait for the loops even after ctx has ended, or SubscribeLater could leave a subscription behind.
	_ = l.loops.Stop(context.WithoutCancel(ctx))
	if subscription := l.subscription.Load(); subscription != nil {
		return subscription.Close(ctx)
	}
	return nil
}
