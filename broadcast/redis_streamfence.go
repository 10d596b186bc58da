package broadcast

import (
	"context"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
)

// Fence implements [Fencer]. It reads the topic's stream to its end, together with the counts that reveal a loss. The read names the key, so
// no proxy can answer it. It runs beside the blocked XREAD, because interrupting that costs a connection where CLIENT UNBLOCK is missing.
func (t *redisStreams) Fence(ctx context.Context, topic string) error {
	l := t.listenerOf(topic)
	if l == nil {
		return ErrClosed
	}
	if t.router.kind == topology.Sentinel { // slotClient does this for a name, and a cluster's replica redirects reads
		ctx = conn.FromPrimary(ctx)
	}
	defer l.endFence()
	for {
		from, err := l.beginFence()
		if err != nil {
			return err
		}
		read, err := t.readUntilDone(ctx, l.data, from, l.checkpoint)
		if err != nil {
			return err
		}
		complete := l.takeFence(from, read)
		l.checkpoint = checkpoint{}
		if complete {
			l.checkpoint = checkpoint{info: read.info, index: from.index + uint64(len(read.data)), gaps: from.gaps}
			return nil
		}
	}
}

func (t *redisStreams) listenerOf(topic string) *streamListener {
	key := t.dataKey(topic)
	t.mu.Lock()
	defer t.mu.Unlock()
	for l := range t.listeners {
		if l.data == key {
			return l
		}
	}
	return nil
}

// readUntilDone is readSince, but returns as soon as ctx ends. rueidis may wait for a deadline or for another caller's dial.
func (t *redisStreams) readUntilDone(
	ctx context.Context, key string, from streamCursor, last checkpoint,
) (countedRead, error) {
	var read countedRead
	done := make(chan error, 1)
	if !t.running.Go(func() {
		var err error
		read, err = t.readSince(ctx, key, from, last)
		done <- err
	}) {
		return countedRead{}, ErrClosed
	}
	select {
	case err := <-done:
		return read, err
	case <-ctx.Done():
		return countedRead{}, background.Cause(ctx)
	}
}

// beginFence returns where a fence's read begins. From now on the listener notes what it delivers.
func (l *streamListener) beginFence() (streamCursor, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.down {
		return streamCursor{}, errLinkDown
	}
	l.fencing, l.meanwhile = true, nil
	return l.cursorLocked(), nil
}

func (l *streamListener) endFence() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fencing, l.meanwhile = false, nil
}

// takeFence takes a fence's read, and reports whether the receiver now has the whole stream, or gaps in its place.
func (l *streamListener) takeFence(from streamCursor, read countedRead) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.gaps != from.gaps {
		return false
	}
	if len(l.meanwhile) == 0 {
		l.takeCounted(read)
		return !read.full
	}
	// The reading goroutine was faster, but has seen no counts. Its entries and these must be the same, with none missing.
	both := min(len(l.meanwhile), len(read.data))
	same := slices.EqualFunc(read.data[:both], l.meanwhile[:both], func(entry rueidis.XRangeSlice, id string) bool { return entry.ID == id })
	if !same || !read.continues(from) {
		l.verify = true
		return false
	}
	l.deliver(read.data[both:], nil)
	return true
}

// continues reports whether a read has every entry that was ever added after a cursor.
func (r countedRead) continues(from streamCursor) bool {
	switch {
	case r.full, compareIDs(r.info.lastID, from.position) < 0:
		return false
	case r.info.counted:
		return from.index+uint64(len(r.data)) == r.info.added && !r.info.another(from.position, from.index)
	}
	return !r.info.beginsAfter(from.position)
}
