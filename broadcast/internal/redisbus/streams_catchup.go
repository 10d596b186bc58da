package redisbus

import (
	"errors"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// catchUpBytes is roughly how much the lagging topics may read in one round trip, if that is more than one batch. A
// whole batch for each topic could make a reply of gigabytes.
const catchUpBytes = 1 << 20

// maxCatchUpBatches limits that round trip too, because the next frames may be far larger than the last ones.
const maxCatchUpBatches = 8

// minCatchUpCount is the smallest share of a round trip that a lagging topic gets, in frames. Its XINFO STREAM repeats
// two frames, so a smaller share could make the catch-up slower than the traffic.
const minCatchUpCount = 16

// catchUp reads all streams once, without blocking. It adds XINFO STREAM for the lagging streams, which may have lost
// entries. The topics share a round trip, as in readTail. Otherwise a node that has fallen behind would read more
// slowly than before, and might never recover.
func (t *streamsTransport) catchUp(listeners []*streamListener) error {
	var lagging, current []*streamListener
	for _, l := range listeners {
		if l.mustVerify() {
			lagging = append(lagging, l)
		} else {
			current = append(current, l)
		}
	}
	stalled := t.beginRound()
	for len(lagging)+len(current) > 0 {
		affordable := max(t.catchUpBudget()/minCatchUpCount, 1)
		group := lagging[:min(affordable, t.catchUpTopics, len(lagging))]
		began := time.Now()
		err := t.readTogether(group, current, stalled)
		if _, refused := errors.AsType[*rueidis.RedisError](err); refused {
			// One key can fail the whole transaction, for example by its type or during a slot migration.
			err = t.readEach(slices.Concat(group, current))
		}
		if err != nil {
			return err
		}
		// Each XINFO STREAM returns two whole frames, even for an idle topic. So the groups grow only while they are
		// fast.
		if len(group) == t.catchUpTopics && time.Since(began) < commandTimeout/4 {
			t.catchUpTopics = min(2*len(group), streamBatch)
		}
		lagging, current = lagging[len(group):], nil
	}
	return nil
}

// readTogether reads lagging and current topics in one transaction, and delivers their entries.
func (t *streamsTransport) readTogether(lagging, current []*streamListener, stalled func() bool) error {
	describe := lists.Map(lagging, func(l *streamListener) rueidis.Completed {
		return t.client.B().XinfoStream().Key(l.data).Build()
	})
	count := t.catchUpCount(len(lagging))
	from, keys, positions := cursorsOf(slices.Concat(lagging, current))
	descriptions, entries, err := t.transact(t.ctx, describe, count, keys, positions)
	if err != nil {
		return err
	}
	var frames, bytes int
	for i, l := range lagging {
		info, err := infoOf(descriptions[i])
		if err != nil {
			return err
		}
		data := entries[l.data]
		// Count the two repeated frames too, because they show the size of an idle topic's frames.
		frames += len(data) + 2
		bytes += sizeOf(data) + info.repeats
		read := countedRead{info: info, data: data, control: entries[l.control], full: len(data) >= count}
		l.takeVerified(from[i], read)
	}
	t.catchUpEntries = int(catchUpBytes * int64(frames) / int64(max(bytes, frames, 1)))
	for i, l := range current {
		data, control := entries[l.data], entries[l.control]
		doubtful := len(data) >= count || stalled() || behind(data) || l.isSilent(len(data)+len(control))
		l.takeTail(from[len(lagging)+i], data, control, doubtful)
	}
	return nil
}

// catchUpBudget returns how many frames the lagging topics may read in one round trip. They share one batch, until a
// reply has shown that their frames are small.
func (t *streamsTransport) catchUpBudget() int {
	batch := int(t.batch.Load())
	return min(max(batch, t.catchUpEntries), maxCatchUpBatches*batch)
}

// catchUpCount returns the COUNT of an XREAD with so many lagging topics.
func (t *streamsTransport) catchUpCount(lagging int) int {
	share := t.catchUpBudget() / max(lagging, 1)
	return min(max(share, 1), int(t.batch.Load()))
}

// takeVerified delivers a countedRead. It discards the result if a concurrent fence has changed the
// listener's position since from.
func (l *streamListener) takeVerified(from streamCursor, read countedRead) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cursorLocked() == from {
		l.takeCounted(read)
	}
}

// takeCounted delivers a countedRead that began at the listener's current position. The caller holds mu.
func (l *streamListener) takeCounted(read countedRead) {
	l.reconcile(read.info, read.data, read.control, read.full)
	if !read.full {
		// Move to the stream's last ID even if that entry was deleted. Otherwise the next read would report the same
		// loss again.
		l.position = read.info.lastID
	}
}

// reconcile compares the stream's counters with the listener's position, reports any loss as Trimmed, and delivers the
// entries. full means that more entries may follow. Otherwise the listener has caught up, and reconcile closes an open
// gap. The caller holds mu.
func (l *streamListener) reconcile(info streamInfo, data, control []rueidis.XRangeSlice, full bool) {
	removed := info.added - min(info.added, info.length)
	switch {
	case info.missing && (l.down || l.position != firstID),
		info.counted && info.added < l.index,
		info.counted && info.another(l.position, l.index),
		compareIDs(info.lastID, l.position) < 0:
		// The stream was deleted and perhaps recreated, or a failover or restart lost its last entries. The number of
		// lost entries is unknown, so report a gap and continue with the current stream.
		l.trimmed()
		if compareIDs(info.lastID, l.position) < 0 {
			l.position = info.lastID
			// The IDs of both streams come from the server's clock, so rewind the control stream too.
			if compareIDs(l.position, l.controlAfter) < 0 {
				l.controlAfter = l.position
			}
		}
		l.index = info.added - min(info.added, uint64(len(data)))
		if full {
			l.index = removed
		}
	case info.counted && removed > l.index, !info.counted && info.beginsAfter(l.position):
		l.trimmed()
		l.index = removed
	}
	if full {
		control = nil // skip heartbeats: they announce messages that are still unread, which would look like a loss
	}
	l.deliver(data, control)
	if full {
		return
	}
	l.verify = false
	// The counts differ if entries were deleted in the middle, or if the stream lost its last entries and then grew
	// again.
	if info.counted && l.index != info.added {
		l.index = info.added
		l.trimmed()
	}
	if l.down {
		l.down = false
		l.gap(Resumed)
	}
}

func (l *streamListener) trimmed() {
	l.down = false
	l.gap(Trimmed)
}
