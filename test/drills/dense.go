package main

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
)

// This file has what the dense events add. A node needs a moment to learn a new topology and to open a new primary. A
// cache without a loader must not fail meanwhile, but the usual traffic is too light to meet that moment.

const (
	densePace      = 10 * time.Millisecond
	denseHandshake = 50 * time.Millisecond // as with TLS to another zone; it prolongs that moment
	denseTimeout   = 5 * time.Second       // the RemoteTimeout of dense readers; a redirected read waits for several dials
)

func delayDials(_ context.Context, d *drill) error {
	d.handshake.Store(int64(denseHandshake))
	return nil
}

// denseKey returns an absent key in the slot that changes hands first, in a failover as in a scale-out.
func (d *drill) denseKey() int {
	key := drillKeys
	for keyslot.Of(d.storedKey(key)) != keyslot.Of(shardedChannel) {
		key++
	}
	return key
}

// readsDensely reports whether the actor has the further traffic of denseRead.
func (a *actor) readsDensely() bool {
	return a.drill.event.dense && a.client.noLoader && a.phase == steady
}

// denseRead returns a step of traffic that starts a read of denseKey from Redis. The reads overlap, because one
// redirected read can outlast the whole moment.
func (a *actor) denseRead(s *subject) func(context.Context, int) {
	key := a.drill.denseKey()
	read := func(ctx context.Context) error {
		_, err := s.fresh(ctx, key)
		return err
	}
	return func(ctx context.Context, _ int) {
		a.spawn(ctx, func(ctx context.Context) { _ = a.call(ctx, readCall, a.deadline(), read) })
	}
}
