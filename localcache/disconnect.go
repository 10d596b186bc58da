package localcache

import (
	"math"
	"slices"
	"unsafe"
)

// This file handles the loss of a tracking connection. Hold retains the shard's entries without serving them: they are
// the "kept" entries.
//
//   - After the reconnect, Restart begins a new epoch. Kept and Reread tell the caller which keys to fetch again,
//     hottest first.
//   - If the missed invalidations are delivered late, as a bus can do, Resume serves the entries again.
//
// Until Forget, GetKept serves the kept entries to readers that accept the watermark from before the loss.

// Hold is [Shard.Suspend] for a lost tracking connection. It retains the entries without serving them, so that
// [Shard.Resume] can serve them again, or the caller can refetch them after [Shard.Restart]. Renew, Flush and Suspend
// discard these kept entries.
func (s *Shard) Hold() {
	s.update(func(row *shardState) {
		if row.epoch != epochNone {
			row.keep()
			row.heldEpoch = row.epoch
			row.stopServing()
		}
	})
}

// Doubt is [Shard.Hold] for a tracking connection that may have missed invalidations. The entries are never served
// again, and remain only to tell which keys to refetch.
func (s *Shard) Doubt() {
	s.update(func(row *shardState) {
		if row.epoch != epochNone {
			row.keep()
		}
		row.stopServing()
		row.heldEpoch = epochNone
		row.keptAsOf = math.MinInt64
	})
}

// Resume continues the epoch that Hold or Freeze interrupted. The caller must have applied the invalidations of all
// writes before asOf, and must lose no later one. If the epoch has ended, Resume returns false and changes nothing.
func (s *Shard) Resume(asOf Instant) (resumed bool) {
	s.update(func(row *shardState) {
		epoch := max(row.heldEpoch, row.epoch)
		resumed = epoch != epochNone && row.fillEpoch == epochNone
		if !resumed {
			return
		}
		if row.keptFrom == epoch {
			row.keptFrom = epochNone
		}
		row.goLive(epoch)
		// Token.Current compares beginning. Without a new value, a fetch that began during this outage would look up to
		// date again during the next outage, and readers would share its old result.
		row.beginning = lastEpoch.Add(1)
		row.asOf = max(row.asOf, asOf)
	})
	return resumed
}

// Beginnings returns a number that grows whenever an epoch begins or is resumed. It returns 0 while the shard has no
// epoch.
func (s *Shard) Beginnings() uint64 {
	if state := s.state(); state.epoch != epochNone {
		return state.beginning
	}
	return 0
}

// Restart is Renew for a tracking connection that replaces a lost one. Earlier entries are no longer served, but are
// kept for Reread until Forget.
func (s *Shard) Restart(asOf Instant) uint64 {
	var epoch uint64
	s.update(func(row *shardState) {
		row.keep() // after Freeze, no Hold has retained the old entries yet
		epoch = row.beginEpoch()
		row.asOf = max(row.asOf, asOf)
	})
	return epoch
}

// Forget discards the entries that [Shard.Restart] has retained from before a disconnect. beginning is an earlier
// result of [Shard.Beginnings]. If the epoch has ended or changed since then, Forget does nothing.
func (s *Shard) Forget(beginning uint64) {
	s.update(func(row *shardState) {
		if row.epoch != epochNone && row.beginning == beginning {
			row.keptFrom = epochNone
		}
	})
}

// Keeps reports whether the shard retains entries from before a disconnect: see [Shard.Hold].
func (s *Shard) Keeps() bool { return s.state().keptFrom != epochNone }

// Kept counts the entries from before a disconnect that have been neither replaced nor invalidated. It also returns
// their keys for refetching, hottest first by approximate hit count. most limits the number of keys.
func (s *Shard) Kept(most int) (entries int, wanted []Key) {
	var byRank [maxHits + 1][]Key
	for _, p := range s.cache.pages() {
		state := s.state()
		s.cache.visit(p, func(e *header) {
			if e.origin.shard() != int(s.index) || !state.keeps(e.origin.epoch()) {
				return
			}
			entries++
			if rank := e.hits(); len(byRank[rank]) < most {
				byRank[rank] = append(byRank[rank], e.key())
			}
		})
	}
	for _, keys := range slices.Backward(byRank[:]) {
		wanted = append(wanted, keys[:min(len(keys), most-len(wanted))]...)
	}
	return entries, wanted
}

// keep marks the entries of the current epoch as retained across a disconnect. If an earlier epoch is already retained,
// its older watermark applies to all.
func (row *shardState) keep() {
	if row.keptFrom == epochNone {
		row.keptFrom, row.keptAsOf = row.epoch, row.asOf
	}
}

// keeps reports whether the entries of an epoch are retained from before a disconnect. Get does not serve them.
func (row *shardState) keeps(epoch uint64) bool {
	return row.keptFrom != epochNone && epoch >= row.keptFrom && epoch != row.epoch
}

func (t *shardTable) keeps(o origin) bool {
	return o.shard() < len(*t) && (*t)[o.shard()].keeps(o.epoch())
}

// keptEntry returns k's entry from before a disconnect, or nil, and the shard's watermark at the disconnect.
func (v *view) keptEntry(k Key, s *Shard) (*header, Instant) {
	s.mustBelongTo(v.cache)
	state := s.state() // before the lookup, so that the watermark is not newer than the entry
	e := v.cache.index.find(k)
	if e == nil || e.view != v.id || v.closed.Load() {
		return nil, 0
	}
	if e.origin.shard() != int(s.index) || !state.keeps(e.origin.epoch()) {
		return nil, 0
	}
	return e, state.keptAsOf
}

// Reread returns a token for refetching k, if the shard retains an entry of k from before a disconnect. The caller then
// fetches k and fills it. Another fetch of k in the meantime invalidates the token: see [View.Token].
func (v *view) Reread(k Key, s *Shard) (t Token, ok bool) {
	t, _ = v.token(k, s) // before the lookup, so that a newer fetch of k (dropKept) invalidates the token
	e, _ := v.keptEntry(k, s)
	return t, e != nil
}

// GetKept looks up k among the entries from before a disconnect, after Get has missed. It returns nil if the entry is
// absent, expired or too stale for notBefore. Otherwise [View.Lookups] counts a hit instead of the miss. asOf is the
// watermark at the disconnect: a write acknowledged later may have been missed.
func (v *View[V]) GetKept(k Key, s *Shard, now, notBefore Instant) (value *V, asOf Instant) {
	found, asOf := v.getKept(k, s, now, notBefore)
	return (*V)(found), asOf
}

func (v *view) getKept(k Key, s *Shard, now, notBefore Instant) (value unsafe.Pointer, asOf Instant) {
	e, asOf := v.keptEntry(k, s)
	if e == nil || now >= e.deadline || asOf < notBefore {
		return nil, 0
	}
	e.hit()
	cell := v.found.cell()
	cell.found[Hit].Add(1)
	cell.found[Miss].Add(^uint64(0))
	return e.value(), asOf
}

// dropKept removes k's entry from before a disconnect, and invalidates the token from Reread. Another reader has
// fetched k or is about to, and may get a newer value.
func (c *Cache) dropKept(k Key) {
	c.mu.Lock()
	defer c.mu.Unlock()
	table, e := c.shards.Load(), c.index.find(k)
	if e != nil && table != nil && table.keeps(e.origin) {
		c.drop(e, removedFlushed)
	}
	c.stripe(k).Add(1) // after the removal, because Reread takes its token first and then looks for the entry
}
