package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/failovertest"
)

// This file has the failovers and restarts that lose acknowledged writes, and what the nodes guarantee after them.

// A loss is the period whose writes Redis has lost. Before a restart, it is shorter than the 10 s for which nodes
// remember them.
type loss struct {
	span
	restart  bool   // otherwise a replica has taken over
	repeated moment // from here on, the nodes have had the time to repeat their invalidations
}

// loseWrites keeps the data of this instant, and returns Redis to them after step.lasts. Redis is then unreachable for
// step.down. It does nothing while another loss is under way.
func (w *world) loseWrites(s step) {
	if !w.losing.CompareAndSwap(false, true) {
		return
	}
	l, replace := &loss{span{ended: never}, s.do == restartRedis, never}, w.redisServer.Restart
	if s.do == promoteReplica {
		w.redisServer.StartBacklog()
		w.redisServer.SetReplicaLink(memory.Stalled)
		replace = w.redisServer.Promote
	}
	w.record(func(now moment) { l.began, w.h.losses = now, append(w.h.losses, l) })
	kept := w.redisServer.Snapshot()
	time.Sleep(s.lasts)

	defer w.beginEvent(rollback, everyNode)()
	var ends []func()
	for _, n := range w.fleet {
		ends = append(ends, w.beginEvent(cut, n.id))
		n.route.Refuse(memory.All)
	}
	replace(kept)
	_, _ = w.redisServer.Do("DEL", oversizedKey) // otherwise a lost deletion would make overfillMirror last forever
	w.record(func(now moment) { l.ended = now })
	if l.restart {
		w.readAfterRestart(l)
	}
	time.Sleep(s.down)
	for i, n := range w.fleet {
		n.route.Refuse(memory.None)
		ends[i]()
	}
	w.losing.Store(false)
	w.awaitRepeat(l)
}

// awaitRepeat waits until the aftermath of the faults is over that keep a node from repeating its invalidations.
func (w *world) awaitRepeat(l *loss) {
	for due := false; !due; {
		time.Sleep(250 * ms)
		w.record(func(now moment) {
			if due = !w.h.affected(everyNode, now.at, now.at, with(networkFaults, fillRedis)...); due {
				l.repeated = now
			}
		})
	}
}

// afterLosses returns a write as a read may rely on it. A write that Redis may have lost counts only from its repeat.
// If its node does not repeat it, the result is nil.
func (h *history) afterLosses(r *read, w *write) *write {
	for _, l := range h.losses {
		mayBeLost := w.began.before(l.ended) && l.began.before(w.delivered)
		if !mayBeLost || r.ended.before(l.ended) {
			continue
		}
		// A write with a nested loader invalidates the input, and then the item that is computed from it. A failover
		// between the two repeats only the first: see "Failovers" in docs/design/edge-cases.md.
		computedItemIsSpared := h.nested && w.item.cache == 1 && l.ended.before(w.ended)
		if computedItemIsSpared || !h.repeats(w, l) {
			return nil
		}
		again, call := *w, *w.call
		again.call = &call
		for _, m := range []*moment{&again.acked, &again.delivered, &again.binding, &call.ended, &call.responded} {
			if m.before(l.repeated) {
				*m = l.repeated
			}
		}
		w = &again
	}
	return w
}

// repeats reports whether a node must repeat the invalidation of a lost write. Its cache must have Load, LoadMany or
// LoadPerCall, and stay open. Plain writes, deletions by prefix and other programs' writes are not repeated.
func (h *history) repeats(w *write, l *loss) bool {
	invalidates := slices.Contains(repeatable, w.do)
	closed := slices.ContainsFunc(h.events, func(e *event) bool {
		return e.do == reopenCache && e.node == w.node && e.overlaps(w.began.at, l.repeated.at)
	})
	return h.reloads() && (invalidates || h.storesThrough(w.do)) && !closed
}

// lostWithin reports whether Redis has returned to an older state within a period.
func (h *history) lostWithin(from, to time.Duration) bool {
	return slices.ContainsFunc(h.losses, func(l *loss) bool { return from <= l.ended.at && l.ended.at <= to })
}

// restoresMarker reports whether Redis has, by some time, returned to a state from the middle of a write with Store.
// The key then holds the write's marker, and is empty once that has expired.
func (h *history) restoresMarker(w *write, by time.Duration) bool {
	return slices.ContainsFunc(h.losses, func(l *loss) bool {
		return w.began.before(l.began) && l.began.before(w.ended) && l.ended.at <= by
	})
}

// mayLose reports whether Redis may have lost what a call has written.
func (h *history) mayLose(c *call) bool {
	return slices.ContainsFunc(h.losses, func(l *loss) bool { return c.began.before(l.ended) && l.began.before(c.ended) })
}

// onlyCopies are values that only Redis holds. They have two clients of their own, on routes without faults.
type onlyCopies struct {
	failovertest.OnlyCopies
	clients []*nearcache.Client
}

// openSideClient opens a client beside the fleet, on a route without faults.
func (w *world) openSideClient(prefix string) (*nearcache.Client, error) {
	return nearcache.Open(w.ctx, nearcache.Options{
		Redis: smallOption(w.redisServer.NewRoute()), Prefixes: []string{prefix}, Tracking: nearcache.Degrade,
		MaxBytes: w.options.MaxBytes, MaxStaleness: 10 * time.Second, Logger: w.options.Logger,
	})
}

func (w *world) plantOnlyCopies() error {
	const prefix = "only:"
	for range 2 {
		client, err := w.openSideClient(prefix)
		if err != nil {
			return err
		}
		w.copies.clients = append(w.copies.clients, client)
	}
	writer, other := w.copies.clients[0], w.copies.clients[1]
	if err := w.copies.Plant(w.ctx, writer, other, prefix, 1); err != nil || !w.tracks() {
		return err
	}
	return w.copies.PlantMirrored(w.ctx, writer, other, prefix+"mirrored:")
}

func (w *world) auditOnlyCopies() {
	destroyed, err := w.copies.Destroyed(w.ctx)
	if err != nil {
		w.refused(err)
	}
	w.record(func(moment) { w.h.destroyed = destroyed })
}

// checkOnlyCopies excuses only FLUSHALL. The values are older than every loss.
func checkOnlyCopies(h *history) string {
	if h.flushesRedis() {
		return ""
	}
	return strings.Join(h.destroyed, "; ")
}

func (h *history) flushesRedis() bool {
	return slices.ContainsFunc(h.calls, func(c *call) bool { return c.do == flushRedis })
}
