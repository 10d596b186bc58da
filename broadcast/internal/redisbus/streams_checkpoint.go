package redisbus

import (
	"context"
	"errors"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast/internal/buserr"
)

// A fence needs the counters of XINFO STREAM to detect a loss, but that reply also contains the stream's first and last
// frame. If those frames are large, the fence uses XLEN instead. If the length has grown by exactly the entries that
// were read since the last fence, no entry was lost. Trimming cannot hide there: to remove an unread entry, it must
// also remove all entries that existed at the last fence.

// maxRepeatedBytes is the combined size of the first and last frame up to which a fence uses XINFO STREAM. Receiving
// that much again is cheaper than XLEN, which needs a second round trip after each trim.
const maxRepeatedBytes = 1 << 10

// A checkpoint is the state of a stream at the last successful fence.
type checkpoint struct {
	info        streamInfo
	index, gaps uint64 // the listener's counts of entries passed and of gaps reported, at that fence
}

// readSince reads a stream for a fence, with the same result as readCounted. If XINFO STREAM would return large frames,
// readSince uses XLEN and derives the counters from the last checkpoint.
func (t *streamsTransport) readSince(
	ctx context.Context, key string, from streamCursor, last checkpoint,
) (countedRead, error) {
	keys, positions := []string{key}, []string{from.position}
	if last.info.repeats <= maxRepeatedBytes || last.gaps != from.gaps || t.noXLEN.Load() {
		return t.readCounted(ctx, keys, positions)
	}
	read, err := t.readWith(ctx, t.client.B().Xlen().Key(key).Build(), lengthOf, keys, positions)
	if errors.Is(err, buserr.ErrRejected) {
		read, err = t.readCounted(ctx, keys, positions)
		t.noXLEN.Store(err == nil)
		return read, err
	}
	if err != nil {
		return read, err
	}
	expected := last.extended(from, read.data)
	if read.info.length != expected.length {
		return t.readCounted(ctx, keys, positions)
	}
	read.info = expected
	return read, nil
}

// extended predicts the stream's current counters, assuming that no entry was removed since the checkpoint. unread are
// the entries after from.
func (c checkpoint) extended(from streamCursor, unread []rueidis.XRangeSlice) streamInfo {
	info, growth := c.info, from.index-c.index+uint64(len(unread))
	info.length += growth
	info.added += growth
	info.lastID = from.position
	if len(unread) > 0 {
		info.lastID = unread[len(unread)-1].ID
	}
	return info
}

// lengthOf parses the reply to XLEN.
func lengthOf(message rueidis.RedisMessage) (streamInfo, error) {
	length, err := message.AsUint64()
	return streamInfo{length: length}, redisError(err)
}
