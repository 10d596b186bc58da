package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
)

// This file has the commits that take effect after their request was cancelled and their key was deleted.

// repeatDelay is when a node repeats a deletion whose context had already ended.
const repeatDelay = time.Second

// repeatable lists the writes that a node repeats, after a cancellation or a failover.
var repeatable = []action{invalidate, remove, invalidateKey, forget, invalidateTag}

// coversLateCommit reports whether the repeat must remove the old row. A Set with Store would end the repeat, and this
// source has no row lock that orders the two commits. A nested cache needs a live context for the order of its deletions.
func (s *settings) coversLateCommit(do action) bool {
	return s.reloads() && !s.writeThrough && !s.nested && slices.Contains(repeatable, do)
}

// changeLate is change for a cancelled request, whose commit follows its deletion. The call lasts until the repeat.
func (w *world) changeLate(ctx context.Context, c *call) {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	err := c.survive(func() error { return w.send(ctx, c) })
	w.noteRepeat(c)
	time.Sleep(c.commitsAfter)
	w.commitAll(c)
	w.endAfterRepeat(c, err)
}

// endAfterRepeat ends a call with a late commit once the node has repeated its deletion. err is that of the deletion.
func (w *world) endAfterRepeat(c *call, err error) {
	w.waitPending(c, err)
	for wait := w.untilRepeats(c.node); wait > 0; wait = w.untilRepeats(c.node) {
		time.Sleep(wait)
	}
	undelivered := w.fleet[c.node].client.Health().Undelivered
	switch {
	case errors.Is(err, nearcache.ErrClosed), w.reopenedSince(c), undelivered.Lost > 0: // nothing is guaranteed
	case undelivered.Keys+undelivered.Prefixes > 0:
		w.finishWrites(c, c.cache, nearcache.ErrPending)
	default:
		w.finishWrites(c, c.cache, nil)
	}
	w.record(func(now moment) { c.ended = now })
}

// noteRepeat records that the node may repeat the deletions of a call that has just been cancelled, or timed out.
func (w *world) noteRepeat(c *call) {
	if w.sourced() {
		w.record(func(now moment) { c.repeatDue = now.at + repeatDelay })
	}
}

// untilRepeats returns how long a node still needs for its repeats. A later deletion of an item postpones its repeat.
func (w *world) untilRepeats(node int) (wait time.Duration) {
	w.record(func(now moment) {
		for _, c := range w.h.calls {
			if c.node == node && c.repeatDue != 0 {
				wait = max(wait, c.repeatDue+w.h.margin()-now.at)
			}
		}
	})
	return wait
}

// repeatedWithin reports whether the node may repeat the deletions of a call near a period.
func (h *history) repeatedWithin(c *call, from, to time.Duration) bool {
	return c.repeatDue != 0 && from-h.margin() <= c.repeatDue && c.repeatDue-c.took() <= to
}

// lateCommit generates a cancelled write, a read that caches the old row before the commit, and a read after the repeat.
func (r race) lateCommit() []step {
	write := r.aim(step{after: r.age(), do: draw(r.t, r.typicalWrites(r.target.cache)...)}, r.node)
	write.commitsAfter = draw(r.t, 300*ms, 900*ms, 20*ms)
	write.thenWait = oneIn(r.t, 2)
	write.scopes = draw(r.t, 0, 0, 1, 2)
	refill := r.aim(step{after: 10 * ms, do: getItem}, draw(r.t, r.node, everyNode, r.node+1))
	steps := append(r.state(), write, refill)
	if oneIn(r.t, 3) {
		steps = append(steps, r.faults()...)
	}
	probe := r.probe(0)
	probe.after += repeatDelay
	return slices.Concat(steps, r.calls(), []step{probe})
}
