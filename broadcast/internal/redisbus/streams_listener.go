package redisbus

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redis/rueidis"
)

// A streamListener is the subscription to one topic's streams. The transport's reading goroutine and a fence may read
// the data stream concurrently. Neither holds mu while it waits for Redis.
type streamListener struct {
	transport *streamsTransport
	retention *retention
	data      string // key of the stream of messages
	control   string // key of the stream of heartbeats

	// Only the reading goroutine uses these fields.
	lastEntry time.Time // when a read last returned an entry
	refused   time.Time // when the server last refused to read the stream; zero while reads work

	checkpoint checkpoint // used only by fences, which run one at a time

	mu           sync.Mutex // held while the receiver is called
	receiver     Receiver
	closed       bool
	position     string // ID of the last data entry read
	controlAfter string // ID of the last heartbeat read
	// index is the ordinal of the entry at position among all entries ever added to the stream. Comparing it with the
	// counters of XINFO STREAM shows how many unread entries were trimmed.
	index       uint64
	gaps        uint64   // number of gaps reported; a change invalidates the reads in flight
	verify      bool     // entries may have been trimmed, so the next read must check with XINFO STREAM
	down        bool     // an open gap has been reported
	lastErr     error    // the last cause passed to lost
	fencing     bool     // a fence is reading
	duringFence []string // IDs of the data entries delivered since the fence's read began
}

// A streamCursor is a snapshot of a listener's position, taken before a read.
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

// takeTail delivers the result of a plain XREAD, except for entries that a concurrent fence has already delivered.
// doubtful means that earlier entries may have been trimmed. takeTail then delivers nothing, and the next read checks
// for a loss.
func (l *streamListener) takeTail(from streamCursor, data, control []rueidis.XRangeSlice, doubtful bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case doubtful:
		l.verify = true
	case l.gaps == from.gaps: // after a gap during the read, the entries may be from a replaced stream
		delivered := func(entry rueidis.XRangeSlice) bool { return compareIDs(entry.ID, l.position) <= 0 }
		l.deliver(slices.DeleteFunc(data, delivered), control)
	}
}

// isSilent takes the number of entries that a read returned, and reports whether no entry has arrived for too long. At
// least this node's own heartbeats should arrive, so a long silence suggests this case:
//
//  1. The server's clock is ahead, so the listener's position is an ID in the future.
//  2. The clock is corrected, and the streams are deleted and recreated.
//  3. New entries get IDs below the position, so XREAD never returns them.
func (l *streamListener) isSilent(entries int) bool {
	now := time.Now()
	silent := entries == 0 && !l.lastEntry.IsZero() && now.Sub(l.lastEntry) > l.transport.silence
	if entries > 0 || silent || l.lastEntry.IsZero() {
		l.lastEntry = now
	}
	return silent
}

// deliver passes entries to the receiver and advances the listener's position. The caller holds mu.
func (l *streamListener) deliver(data, control []rueidis.XRangeSlice) {
	for _, entry := range data {
		l.position = entry.ID
		l.index++
		if l.fencing {
			l.duringFence = append(l.duringFence, entry.ID)
		}
		frame := entryFrame(entry)
		l.frame(frame)
		l.retention.read(entry.ID, len(frame), l.receiver.IsHeartbeat(frame))
	}
	for _, entry := range control {
		l.controlAfter = entry.ID
		l.frame(entryFrame(entry))
	}
}

func (l *streamListener) frame(data []byte) {
	if !l.closed {
		l.receiver.Frame(data)
	}
}

// entryFrame returns the frame in a stream entry. It returns nil for another program's entry without streamField,
// which the receiver takes for an empty plain message.
func entryFrame(entry rueidis.XRangeSlice) []byte {
	at := slices.IndexFunc(entry.FieldValues, func(f rueidis.XRangeFieldValue) bool { return f.Field == streamField })
	if at < 0 {
		return nil
	}
	return frameBytes(entry.FieldValues[at].Value)
}

// DownCause implements [Listener].
func (l *streamListener) DownCause() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.transport.secrets.Redact(l.lastErr)
}

// lost records a failed read, and opens a gap.
func (l *streamListener) lost(cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastErr = cause
	l.verify = true
	if !l.down {
		l.down = true
		l.gap(Disconnected)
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
