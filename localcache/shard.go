package localcache

import (
	"fmt"
	"math"
	"slices"
)

// epochNone stands for no epoch. It is the epoch of a suspended, held or doubted [Shard], for which Get serves nothing.
// No entry carries it.
const epochNone = 0

// A Shard is what L1 knows about one Redis server: an epoch and a watermark. An epoch is a period in which no
// invalidation was lost. The watermark is the instant before which all writes have had their invalidations applied.
// Entries are served during the epoch of their fill, to readers that accept the watermark. Methods are safe for
// concurrent use, and take effect for every read that begins after they return.
//
// # States
//
// A new shard is suspended. The states to the right of live follow the loss of a tracking connection:
//
//	            Renew          Freeze            Hold           Doubt
//	suspended --------> live ----------> frozen ------> held ---------> doubted
//	                     ^                 |             |                 |
//	                     +---- Resume -----+-------------+                 |
//	                     |                 |             |                 |
//	                     +---- Restart ----+-------------+-----------------+
//
// Hold and Doubt also apply to a live shard, and Doubt to a frozen one. Renew and Restart make a shard live from any
// state, and Suspend suspends it from any state.
//
//	state      Get     Fill     entries
//	suspended  misses  refused  deleted in the background
//	live       serves  stores   served; Confirm advances the watermark
//	frozen     serves  refused  served while readers accept the stopped watermark
//	held       misses  refused  kept for Resume, GetKept and Reread
//	doubted    misses  refused  kept only to tell which keys to fetch again
//
// The three ways to become live differ in what happens to the earlier entries. Resume continues their epoch, and serves
// them again. Restart begins a new epoch, and keeps them until Forget. Renew begins a new epoch, and deletes them.
type Shard struct {
	cache *Cache
	index uint32
}

// shardState is one row of the table of all shards. The fields that differ from epochNone tell the state of a [Shard]:
//
//	suspended  none of epoch, fillEpoch, heldEpoch and keptFrom
//	live       epoch and fillEpoch; after Restart, also keptFrom
//	frozen     epoch; after Restart, also keptFrom
//	held       heldEpoch and keptFrom
//	doubted    keptFrom
type shardState struct {
	owner     *Shard  // nil for a free row; NewShard reuses the rows of closed shards
	epoch     uint64  // only entries of this epoch are served
	fillEpoch uint64  // the epoch that a fill's Token must have; equals epoch, or epochNone after Freeze
	beginning uint64  // changes whenever an epoch begins or resumes, which tells one outage from the next
	asOf      Instant // the watermark: every write acknowledged before it has been applied

	// These fields describe the entries that are retained across a disconnect: see disconnect.go.
	heldEpoch uint64  // the epoch that Hold has interrupted, and that Resume may continue
	keptFrom  uint64  // the oldest epoch whose entries are retained, or epochNone
	keptAsOf  Instant // the watermark at the disconnect that ended that epoch
}

// beginEpoch makes the shard live in a new epoch, and returns that epoch.
func (row *shardState) beginEpoch() uint64 {
	epoch := lastEpoch.Add(1)
	row.goLive(epoch)
	row.beginning = epoch
	return epoch
}

// goLive lets the shard serve and accept the entries of an epoch.
func (row *shardState) goLive(epoch uint64) {
	row.epoch = epoch
	row.fillEpoch = epoch
	row.heldEpoch = epochNone
}

// stopServing ends the shard's hits and fills.
func (row *shardState) stopServing() {
	row.epoch = epochNone
	row.fillEpoch = epochNone
}

// discardKept gives up the entries from before a disconnect, and the chance to resume their epoch.
func (row *shardState) discardKept() {
	row.heldEpoch = epochNone
	row.keptFrom = epochNone
}

// A shardTable has the state of all shards, and is immutable once published. A read must load the table before it looks
// up the key. The other order allows this:
//
//  1. The read finds an entry.
//  2. An invalidation removes the entry, and a heartbeat advances the watermark past that write.
//  3. The read loads the new watermark, and serves the old entry as fresh.
type shardTable []shardState

// has reports whether an entry's shard is still in the epoch of the entry's fetch. Otherwise an invalidation may have
// been lost, and the entry must not be served.
func (t *shardTable) has(o origin) bool {
	return o.shard() < len(*t) && (*t)[o.shard()].epoch == o.epoch()
}

// NewShard returns a suspended shard. If the cache is closed or already has 65,536 shards, the shard stays suspended.
func (c *Cache) NewShard() *Shard {
	c.shardsMu.Lock()
	defer c.shardsMu.Unlock()
	s := &Shard{cache: c}
	old := c.shards.Load()
	if old == nil {
		return s
	}
	table := slices.Clone(*old)
	i := slices.IndexFunc(table, func(row shardState) bool { return row.owner == nil })
	if i < 0 {
		i = len(table)
		if i == maxShards {
			return s
		}
		table = append(table, shardState{})
	}
	s.index = uint32(i)
	table[i] = shardState{owner: s}
	c.shards.Store(&table)
	return s
}

// Renew begins a new epoch, with a number larger than any other in this process. Earlier tokens become invalid. Earlier
// entries are not served again, and are deleted in the background. The watermark advances to asOf if that is later. On
// a closed cache or shard, Renew returns 0. Call Renew when a tracking connection goes live, and when Redis invalidates
// all keys.
func (s *Shard) Renew(asOf Instant) uint64 {
	var epoch uint64
	s.update(func(row *shardState) {
		epoch = row.beginEpoch()
		row.discardKept()
		row.asOf = max(row.asOf, asOf)
	})
	return epoch
}

// RenewUnconfirmed is [Shard.Renew] for a server whose invalidations do not reach this process. It sets the watermark
// to [math.MinInt64]. Only readers that pass this value as notBefore are served, until Renew or Confirm advances the
// watermark.
func (s *Shard) RenewUnconfirmed() uint64 {
	var epoch uint64
	s.update(func(row *shardState) {
		epoch = row.beginEpoch()
		row.discardKept()
		row.asOf = math.MinInt64
	})
	return epoch
}

// Flush discards the shard's entries and invalidates its tokens. A live shard begins a new epoch, as with
// [Shard.Renew]. A shard in any other state is suspended afterwards, also a frozen, held or doubted one.
func (s *Shard) Flush() {
	s.update(func(row *shardState) {
		row.discardKept()
		row.beginning = lastEpoch.Add(1)
		if row.fillEpoch != epochNone {
			row.fillEpoch = row.beginning
		}
		row.epoch = row.fillEpoch
	})
}

// Flush calls [Shard.Flush] on every shard of the cache.
func (c *Cache) Flush() {
	if table := c.shards.Load(); table != nil {
		for _, row := range *table {
			if row.owner != nil {
				row.owner.Flush()
			}
		}
	}
}

// Suspend ends the epoch without a new one. None of the shard's entries is served or filled until a new epoch begins,
// as with Renew.
func (s *Shard) Suspend() {
	s.update(func(row *shardState) {
		row.stopServing()
		row.discardKept()
	})
}

// Freeze refuses fills and stops the watermark, until a call such as Renew, Restart or Resume makes the shard live
// again. Entries are still served to readers that accept the watermark. It does nothing unless the shard is live.
func (s *Shard) Freeze() {
	s.update(func(row *shardState) { row.fillEpoch = epochNone })
}

// Confirm advances the watermark to asOf. [View.Invalidate] must have returned for every write that the server
// acknowledged before asOf. Confirm does nothing if asOf is earlier than the watermark, or if the shard is not live.
func (s *Shard) Confirm(asOf Instant) {
	s.update(func(row *shardState) {
		if row.fillEpoch != epochNone {
			row.asOf = max(row.asOf, asOf)
		}
	})
}

// Close suspends the shard permanently and frees its row in the cache's table. It is idempotent.
func (s *Shard) Close() {
	s.update(func(row *shardState) { *row = shardState{} })
}

// Epoch returns the epoch whose entries are served, or 0 for none.
func (s *Shard) Epoch() uint64 { return s.row().epoch }

// AsOf returns the watermark. It is meaningless while there is no epoch.
func (s *Shard) AsOf() Instant { return s.row().asOf }

// Live reports whether the shard is live, the only state that accepts fills. A suspended, frozen, held or doubted shard
// is not live.
func (s *Shard) Live() bool { return s.state().fillEpoch != epochNone }

func (s *Shard) state() shardState { return *s.row() }

// noRow is the state of a closed shard.
var noRow shardState

// row returns the current state without copying it. It must not be changed.
func (s *Shard) row() *shardState {
	if table := s.cache.shards.Load(); table != nil && int(s.index) < len(*table) {
		if row := &(*table)[s.index]; row.owner == s {
			return row
		}
	}
	return &noRow
}

// update publishes a copy of the table with change applied to the shard's row. If an epoch has ended, it requests the
// background deletion of that epoch's entries. Copying is cheap: tables are small, and updates are heartbeats, a few
// per second for each server.
func (s *Shard) update(change func(*shardState)) {
	c := s.cache
	c.shardsMu.Lock()
	defer c.shardsMu.Unlock()
	old := c.shards.Load()
	if old == nil || int(s.index) >= len(*old) || (*old)[s.index].owner != s {
		return
	}
	table := slices.Clone(*old)
	before, after := (*old)[s.index], &table[s.index]
	change(after)
	if *after == before {
		return
	}
	c.shards.Store(&table)
	epochEnded := before.epoch != epochNone && before.epoch != after.epoch
	keptDiscarded := before.keptFrom != epochNone && after.keptFrom == epochNone
	if epochEnded || keptDiscarded {
		c.sweepRequests.Give()
	}
}

func (s *Shard) mustBelongTo(c *Cache) {
	if s.cache != c {
		panic(fmt.Sprintf("localcache: shard %d belongs to another Cache; use one made by this cache's NewShard",
			s.index))
	}
}
