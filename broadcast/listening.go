package broadcast

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/background"
)

// join adds a subscription. For the topic's first subscription, it starts the transport's listener and waits until the
// listener receives frames.
func (r *receiver) join(ctx context.Context, s *Subscription) error {
	select {
	case r.listening <- struct{}{}:
		defer func() { <-r.listening }()
	case <-ctx.Done():
		return background.Cause(ctx)
	}
	if r.listener == nil {
		listener, err := r.bus.options.Transport.Listen(ctx, r.topic, r)
		if err != nil {
			return err
		}
		r.listener = listener
		var keeping context.Context
		keeping, r.stop = context.WithCancel(context.Background())
		r.keeping.Go(func() { r.keep(keeping) })
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	s.listener = r.listener
	s.since = time.Now()
	s.live.Store(!r.down)
	if r.down {
		s.queue.pushState(Gap{Reason: Reconnect, Open: true, Topic: r.topic})
	}
	r.subscriptions = append(slices.Clone(r.subscriptions), s)
	if s.receiveOwn {
		r.receiveOwn++
	}
	return nil
}

// leave removes a subscription. After the topic's last subscription, it stops the transport's listener.
func (r *receiver) leave(ctx context.Context, s *Subscription) error {
	r.mu.Lock()
	if at := slices.Index(r.subscriptions, s); at >= 0 {
		r.subscriptions = slices.Delete(slices.Clone(r.subscriptions), at, at+1)
		if s.receiveOwn {
			r.receiveOwn--
		}
	}
	r.mu.Unlock()

	select {
	case r.listening <- struct{}{}:
		defer func() { <-r.listening }()
	case <-ctx.Done():
		return background.Cause(ctx)
	}
	r.mu.Lock()
	used, round := len(r.subscriptions) > 0, r.round
	if !used {
		r.failRoundsLocked(ErrClosed)
	}
	r.mu.Unlock()
	if used || r.listener == nil {
		return nil
	}
	var err error
	if round != nil {
		err = plumbing.Await(ctx, "broadcast: the transport's Fence is still running", round.done)
	}
	err = cmp.Or(r.listener.Close(ctx), err)
	r.stop()
	r.keeping.Wait()
	r.listener = nil
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.peers) // a later subscription must not get gaps for messages published while nobody subscribed
	clear(r.dormant)
	r.down = false
	return err
}
