package peers

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/broadcast"
)

// Subscribe starts receiving the messages of other nodes. With RequireBus, it also waits for a first fence to succeed,
// and starts the heartbeat.
func (l *Link) Subscribe(ctx context.Context) error {
	subscription, err := l.Bus.Subscribe(ctx, l.Topic, broadcast.Handler{Message: l.message, Gap: l.gap, Closed: l.closed})
	if err != nil {
		return fmt.Errorf("nearcache: Options.Bus: %w", err)
	}
	l.subscription.Store(subscription)
	siblings.add(l)
	l.askBypasses()
	if !l.RequireBus {
		return nil
	}
	if err := firstFence(ctx, subscription); err != nil {
		return fmt.Errorf("nearcache: Options.Tracking is RequireBus, which needs a fence of Options.Bus: %w", err)
	}
	l.heartbeats.Start(l.heartbeatLoop)
	return nil
}

// Close ends the subscription, if there is one. The bus belongs to the caller.
func (l *Link) Close(ctx context.Context) error {
	if l == nil || l.subscription.Load() == nil {
		return nil
	}
	siblings.remove(l)
	return errors.Join(l.heartbeats.Stop(ctx), l.subscription.Load().Close(ctx))
}
