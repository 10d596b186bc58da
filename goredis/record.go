package goredis

import (
	"context"
	"slices"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// record makes the commands of a Compute its inputs. The caller sends them with the returned context, which keeps the
// handshakes and questions that go with them out of the recording. It then passes its error to end.
func (c *chain) record(ctx context.Context, q *adapter.Query, cmds ...redis.Cmder) (_ context.Context, end func(error)) {
	if c.ring != nil { // a ring moves keys between its servers without an invalidation
		adapter.RecordUncached(ctx)
		return adapter.Unrecorded(ctx), func(error) {}
	}
	recording := c.cache.Record(q)
	for _, cmd := range cmds {
		recording.Add(c.readParts(nil, cmd))
	}
	failed := func(cmd redis.Cmder) bool { return isFailure(cmd.Err()) }
	return adapter.Unrecorded(ctx), func(err error) {
		recording.End(isFailure(err) || slices.ContainsFunc(cmds, failed))
	}
}

// recordUncached keeps the result of a Compute out of L1 after commands that this chain does not answer, unless a chain
// below has seen them.
func (c *chain) recordUncached(ctx context.Context) {
	if !c.superseded.Load() {
		adapter.RecordUncached(ctx)
	}
}
