package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// With SourceLag, the source has a replica that shows each commit late. A loader that never asks always reads it, and
// only checkDiscarded judges its old rows. A loader that obeys NeedsPrimary gets no such excuse.

// lagsBehind reports whether the replica lacks a commit, which may be nil, when a load begins. It lags only where
// SourceLag promises to cover that. For a loader that never asks, that is after the deletion of single keys, and not
// for a load that Update or another cache builds on.
func (w *world) lagsBehind(l *load, commit *write) bool {
	switch {
	case commit == nil || l.began.at >= commit.changed.at+w.config.SourceLag*4/5:
		return false
	case w.asksForPrimary:
		return commit.do != writeDirectly // another program sets no tombstone
	}
	isBuiltOn := w.nested || l.caller != nil && len(l.caller.writes) > 0
	return !isBuiltOn && slices.Contains([]action{invalidate, invalidateKey, remove, forget}, commit.do)
}

// readReplica gives a load the rows from before the hidden commits, unless it is sent to the primary.
func (w *world) readReplica(ctx context.Context, l *load, hidden map[item]replacement) {
	if w.asksForPrimary && nearcache.NeedsPrimary(ctx) {
		return
	}
	w.record(func(now moment) {
		for i, last := range hidden {
			l.rows[i] = last.old
			if w.h.excusesOldRow(last.by.changed.at, now.at) {
				lists.Put(&l.behind, i, last.by)
			}
		}
	})
}

// excusesOldRow reports whether a load may miss a commit: its loader never asks, or a flush has taken the tombstone.
func (h *history) excusesOldRow(committed, read time.Duration) bool {
	return !h.asksForPrimary || h.affected(everyNode, committed, read, flushRedis)
}

// mayBeWithinLag reports whether the cache may think that an item was written within SourceLag before a load. It then
// stores the result only briefly, or not at all.
func (h *history) mayBeWithinLag(l *load, i item) bool {
	if h.config.SourceLag == 0 {
		return false
	}
	from := l.began.at - h.config.SourceLag
	if h.writesWithin(i, from, l.began.at) > 0 || h.affected(everyNode, from, l.began.at, wideWrites...) {
		return true
	}
	madeGenerations := func(earlier *load) bool {
		return earlier.shared() && earlier.began.at < from-h.margin() &&
			!h.affected(everyNode, earlier.wanted()-h.aftermath(), l.began.at, disturbances...)
	}
	return h.tagged && !slices.ContainsFunc(h.items[i].loads, madeGenerations)
}
