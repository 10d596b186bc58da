package broadcast

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redis/rueidis"
)

// streamListener is one topic. The reading goroutine and a fence read its stream at the same time, and neither holds mu during a read.
type streamListener struct {
	transport *redisStreams
	retention *retention
	data      string // key
	control   string // key

	// Of the reading goroutine.
	heard   time.Time // when there was something to read last
	refused time.Time // when the server refused to read the stream; zero while it does not

	checkpoint checkpoint // of the fences, which run one at a time

	mu           sync.Mutex // held while the receiver is called
	receiver     Receiver
	closed       bool
	position     string // ID of the last data entry read
	controlAfter string // ID of the last heartbeat read
	// index is how many entries had ever been added to the stream when the one at position was: with it the server's
	// own count tells how many were trimmed unread.
	index     uint64
	gaps      uint64   // how many have been reported
	verify    bool     // read together with the stream's counts next time, since something may have been trimmed meanwhile
	down      bool     // an open gap has been reported
	fencing   bool     // a fence is reading
	meanwhile []string // IDs of the data entries delivered since that read began
}

// A streamCursor is where a listener stood when a read began.
type streamCursor struct {
	position, controlAfter string
	index, gaps            uint64
}

func (l *streamListener) cursor() streamCursor {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cursorLocked()
}

func (l *streamListener) cursorLocked() streamCursor {
	return streamCursor{l.position, l.controlAfter, l.index, l.gaps}
}

func (l *streamListener) mustVerify() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.verify
}

// takeTail takes a read without counts, except for the entries that a fence has delivered meanwhile. doubtful means that entries before
// these may be missing.
func (l *streamListener) takeTail(from streamCursor, data, control []rueidis.XRangeSlice, doubtful bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case doubtful:
		l.verify = true
	case l.gaps == from.gaps: // otherwise the entries may be of a stream that has been replaced
		l.deliver(slices.DeleteFunc(data, func(entry rueidis.XRangeSlice) bool { return compareIDs(entry.ID, l.position) <= 0 }), control)
	}
}

// takeVerified takes a read with counts, unless a fence has moved the listener meanwhile.
func (l *streamListener) takeVerified(from streamCursor, read countedRead) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cursorLocked() == from {
		l.takeCounted(read)
	}
}

// takeCounted takes a read from the current position. The caller holds mu.
func (l *streamListener) takeCounted(read countedRead) {
	l.catchUp(read.info, read.data, read.control, read.full)
	if !read.full {
		l.position = read.info.lastID // if that entry is gone, the next read must not report its loss again
	}
}

// catchUp takes a verified read. If the batch is full, there may be more to read. The caller holds mu.
func (l *streamListener) catchUp(info streamInfo, data, control []rueidis.XRangeSlice, full bool) {
	removed := info.added - min(info.added, info.length)
	switch {
	case info.missing && (l.down || l.position != firstID),
		info.counted && info.added < l.index,
		info.counted && info.another(l.position, l.index),
		compareIDs(info.lastID, l.position) < 0:
		// The stream was deleted, and perhaps made anew, or its end was lost with a server. What has come since is delivered; of what was there
		// before nobody knows.
		l.trimmed()
		if compareIDs(info.lastID, l.position) < 0 {
			l.position = info.lastID
			if compareIDs(l.position, l.controlAfter) < 0 { // made by the same clock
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
		control = nil // heartbeats tell of entries that are still to be read
	}
	l.deliver(data, control)
	if full {
		return
	}
	l.verify = false
	if info.counted && l.index != info.added { // entries were deleted in the middle, or the stream lost its end and grew again
		l.index = info.added
		l.trimmed()
	}
	if l.down {
		l.down = false
		l.gap(Gap{Reason: Resumed})
	}
}

// isSilent takes how many entries were read, and reports whether there have been none for too long. If the streams were deleted, and the server's
// clock had been ahead before, the new ones begin before the position, and are never read.
func (l *streamListener) isSilent(entries int) bool {
	now := time.Now()
	silent := entries == 0 && !l.heard.IsZero() && now.Sub(l.heard) > l.transport.silence
	if entries > 0 || silent || l.heard.IsZero() {
		l.heard = now
	}
	return silent
}

func (l *streamListener) trimmed() {
	l.down = false
	l.gap(Gap{Reason: Trimmed})
}

// deliver hands entries over and moves the position. The caller holds mu.
func (l *streamListener) deliver(data, control []rueidis.XRangeSlice) {
	for _, entry := range data {
		l.position = entry.ID
		l.index++
		if l.fencing {
			l.meanwhile = append(l.meanwhile, entry.ID)
		}
		l.frame(entry)
		l.retention.read(entry.ID, entryFrame(entry))
	}
	for _, entry := range control {
		l.controlAfter = entry.ID
		l.frame(entry)
	}
}

func (l *streamListener) frame(entry rueidis.XRangeSlice) {
	if !l.closed {
		l.receiver.Frame(entryFrame(entry))
	}
}

// entryFrame is nil for somebody else's entry, which the receiver counts as foreign.
func entryFrame(entry rueidis.XRangeSlice) []byte {
	at := slices.IndexFunc(entry.FieldValues, func(f rueidis.XRangeFieldValue) bool { return f.Field == streamField })
	if at < 0 {
		return nil
	}
	return frameBytes(entry.FieldValues[at].Value)
}

func (l *streamListener) lost() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.verify = true
	if !l.down {
		l.down = true
		l.gap(Gap{Reason: Reconnect, Open: true})
	}
}

func (l *streamListener) gap(gap Gap) {
	l.gaps++
	if !l.closed {
		l.receiver.Gap(gap)
	}
}

// Close implements [Listener].
func (l *streamListener) Close(context.Context) error {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.retention.left()
	t := l.transport
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, listening := t.listeners[l]; listening {
		delete(t.listeners, l)
		t.changedLocked()
	}
	return nil
}
