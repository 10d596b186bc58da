package goredis

import (
	"context"
	"errors"
	"slices"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// record makes the commands of a Compute its inputs. The caller sends them with the returned context, which keeps the handshakes
// and questions that go with them out of the recording. It then passes its error to end.
func (c *chain) record(ctx context.Context, q *adapter.Query, cmds ...redis.Cmder) (_ context.Context, end func(error)) {
	if c.ring != nil { // a ring moves keys between its servers without an invalidation
		adapter.RecordUncached(ctx)
		return adapter.Unrecorded(ctx), func(error) {}
	}
	recording := c.cache.Record(q)
	for _, cmd := range cmds {
		recording.Add(c.readParts(nil, cmd))
	}
	failed := func(err error) bool { return err != nil && !errors.Is(err, redis.Nil) }
	return adapter.Unrecorded(ctx), func(err error) {
		recording.End(failed(err) || slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return failed(cmd.Err()) }))
	}
}

// refuse keeps the result of a Compute out of L1 after commands that this chain does not answer, unless a chain below has seen them.
func (c *chain) refuse(ctx context.Context) {
	if !c.repeated.Load() {
		adapter.RecordUncached(ctx)
	}
}
