package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
)

// waitLimit is the timeout of WaitPending.
const waitLimit = 4 * time.Second

// waitPending calls WaitPending in the background, after a write that has returned writeErr and committed. If that
// returns nil, the write counts as delivered, and another node reads it with Fresh: see write.accepted.
func (w *world) waitPending(c *call, writeErr error) {
	invalidates := slices.Contains(repeatable, c.do) || c.do == invalidatePrefix
	promised := writeErr == nil || errors.Is(writeErr, nearcache.ErrPending)
	// A nested cache needs its two deletions in order, which pending ones are not.
	if !c.thenWait || !invalidates || !promised || !w.sourced() || w.nested {
		return
	}
	w.startCaller(func() {
		ctx, cancel := context.WithTimeout(w.ctx, waitLimit)
		defer cancel()
		if w.fleet[c.node].client.WaitPending(ctx) != nil || w.reopenedSince(c) {
			return
		}
		w.record(func(now moment) {
			for _, write := range c.writes {
				write.awaited = true
				write.deliver(now)
			}
		})
		other := (c.node + 1) % len(w.fleet)
		probe := step{do: getItem, node: other, cache: c.cache, key: c.key, bound: fresh}
		w.read(w.ctx, &call{step: w.allowedRead(probe)})
	})
}

// deliver records the first moment at which a write is known to be delivered.
func (w *write) deliver(now moment) {
	if w.delivered == never {
		w.delivered = now
	}
}

// accepted returns when the write or a later WaitPending returned nil.
func (w *write) accepted() moment {
	if w.awaited {
		return w.delivered
	}
	return w.acked
}
