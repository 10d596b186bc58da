package broadcast

import (
	"context"
	"errors"

	"github.com/redis/rueidis"
)

// Only XINFO STREAM has the counts that reveal a loss, but its reply includes the first and the last frame. While those
// are large, a fence asks for the length instead. If the stream has grown by exactly the entries that were read since
// the last fence, none was lost: trimming an unread entry also removes all entries that were there at that fence.

// maxRepeatedBytes is the size up to which those two frames cost less than a second round trip after each trim.
const maxRepeatedBytes = 1 << 10

// A checkpoint is the stream at the last successful fence.
type checkpoint struct {
	info        streamInfo
	index, gaps uint64 // of the listener at the end of that stream
}

// readSince is readCounted for a fence. It derives the counts from a checkpoint if that saves large frames.
func (t *redisStreams) readSince(
	ctx context.Context, key string, from streamCursor, last checkpoint,
) (countedRead, error) {
	keys, positions := []string{key}, []string{from.position}
	if last.info.repeats <= maxRepeatedBytes || last.gaps != from.gaps || t.noXLEN.Load() {
		return t.readCounted(ctx, keys, positions)
	}
	read, err := t.readWith(ctx, t.client.B().Xlen().Key(key).Build(), lengthOf, keys, positions)
	if errors.Is(err, ErrRejected) {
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

// extended returns the info of the stream if it has lost nothing since the checkpoint, and ends with unread.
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

// lengthOf reads an answer to XLEN.
func lengthOf(message rueidis.RedisMessage) (streamInfo, error) {
	length, err := message.AsUint64()
	return streamInfo{length: length}, redisError(err)
}
