package redisbus

import (
	"context"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast/internal/buserr"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
)

// Fence implements [Transport]. It reads the topic's stream to its end, together with the counters that reveal a loss.
// A proxy cannot answer that read itself, because the read names a key. Fence runs concurrently with the blocked XREAD,
// because interrupting XREAD costs a connection on servers without CLIENT UNBLOCK.
func (t *streamsTransport) Fence(ctx context.Context, topic string) (err error) {
	defer t.redact(&err)
	l := t.listenerOf(topic)
	if l == nil {
		return buserr.ErrClosed
	}
	// A fence must not trust a replica, so check the server's role. For a single address slotClient adds that check,
	// and a cluster's replica redirects reads.
	if t.router.kind == topology.Sentinel {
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

func (t *streamsTransport) listenerOf(topic string) *streamListener {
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

// readUntilDone calls readSince, but returns as soon as ctx ends. rueidis itself may keep waiting until a deadline, or
// for another caller's dial.
func (t *streamsTransport) readUntilDone(
	ctx context.Context, key string, from streamCursor, last checkpoint,
) (countedRead, error) {
	var read countedRead
	done := make(chan error, 1)
	if !t.running.Go(func() {
		var err error
		read, err = t.readSince(ctx, key, from, last)
		done <- err
	}) {
		return countedRead{}, buserr.ErrClosed
	}
	select {
	case err := <-done:
		return read, err
	case <-ctx.Done():
		return countedRead{}, background.Cause(ctx)
	}
}

// beginFence returns the position from which a fence reads. Until endFence, the listener records the IDs that it
// delivers, so that takeFence can compare them with the fence's read.
func (l *streamListener) beginFence() (streamCursor, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.down {
		return streamCursor{}, buserr.ErrLinkDown
	}
	l.fencing, l.duringFence = true, nil
	return l.cursorLocked(), nil
}

func (l *streamListener) endFence() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fencing, l.duringFence = false, nil
}

// takeFence delivers the entries that a fence has read. It reports whether the receiver now has every entry, or a gap
// in its place. Otherwise the fence must read again.
func (l *streamListener) takeFence(from streamCursor, read countedRead) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.gaps != from.gaps {
		return false
	}
	if len(l.duringFence) == 0 {
		l.takeCounted(read)
		return !read.full
	}
	// The reading goroutine has delivered entries meanwhile, without checking the stream's counters. The fence succeeds
	// only if both reads returned the same entries, and the counters show that none is missing.
	both := min(len(l.duringFence), len(read.data))
	hasID := func(entry rueidis.XRangeSlice, id string) bool { return entry.ID == id }
	same := slices.EqualFunc(read.data[:both], l.duringFence[:both], hasID)
	if !same || !read.continues(from) {
		l.verify = true
		return false
	}
	l.deliver(read.data[both:], nil)
	return true
}

// continues reports whether the read contains every entry that was added to the stream after from.
func (r countedRead) continues(from streamCursor) bool {
	switch {
	case r.full, compareIDs(r.info.lastID, from.position) < 0:
		return false
	case r.info.counted:
		return from.index+uint64(len(r.data)) == r.info.added && !r.info.another(from.position, from.index)
	}
	return !r.info.beginsAfter(from.position)
}
