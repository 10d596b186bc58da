package send

import (
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// A BatchedWrite is the client for one small write of a busy node. The write joins a shared pipeline of the batcher.
// That pipeline is sent even if the caller's context ends, so the write needs no goroutine of its own to survive its
// caller. Without BatchedWrite and the batcher's use of the first connection, a busy machine did 2 to 6 % fewer
// operations.
type BatchedWrite struct {
	rueidis.Client
	owner     *Client
	abandoned *batch // the batch that the caller has stopped waiting for, or nil
	first     int    // the index of the write in that batch
}

// BatchWrite returns the client for a write with a payload of so many bytes, or nil if the write must not be batched.
func (c *Client) BatchWrite(redis rueidis.Client, bytes int) *BatchedWrite {
	if bytes > exclusiveBytes || c.Batched(redis) == redis {
		return nil
	}
	return &BatchedWrite{Client: redis, owner: c}
}

// Do sends one command, even if ctx has ended.
func (w *BatchedWrite) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return w.DoMulti(ctx, command)[0]
}

// DoMulti sends a write, followed by reads, in the same batch. If ctx ends first, the batch is still sent: see Wait.
func (w *BatchedWrite) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	joined, first := w.owner.batcher.submit(ctx, commands)
	if err := joined.await(ctx); err != nil {
		w.abandoned, w.first = joined, first
		return conn.FailAll(err, len(commands))
	}
	return joined.results[first : first+len(commands)]
}

// Delete makes one attempt to delete a key. It follows no redirection, and waits for no new primary.
func (w *BatchedWrite) Delete(ctx context.Context, key string) error {
	err := w.owner.RoundTrip(ctx, "DEL", 1, func(ctx context.Context) error {
		return w.Do(ctx, w.B().Del().Key(key).Build()).Error()
	})
	w.owner.noteWrite(ctx, err)
	if err == nil {
		w.owner.Refusals.Record(ctx, Deletions, key, nil)
	}
	return err
}

// Abandoned reports whether the caller's context or the timeout has ended before the reply.
func (w *BatchedWrite) Abandoned() bool { return w.abandoned != nil }

// Wait waits for the batch of an abandoned write, and returns the write's error. If ctx ends first, it returns that of
// ctx.
func (w *BatchedWrite) Wait(ctx context.Context) error {
	if err := w.abandoned.await(ctx); err != nil {
		return err
	}
	return w.abandoned.results[w.first].Error()
}
