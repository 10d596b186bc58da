package goredis

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/adapter"
)

// lookupMGet is lookup for MGET. In a pipeline it fetches no missing keys, which would overtake the earlier commands.
func (c *chain) lookupMGet(
	ctx context.Context, cmd *redis.SliceCmd, parts []string, q *adapter.Query, alone bool,
) (answered bool, _ error) {
	if !c.cache.Caches(parts) {
		return false, nil
	}
	values, err := c.cache.LookupMany(ctx, parts[1:], q)
	switch {
	case values != nil:
		cmd.SetVal(values)
		return true, nil
	case err == nil && alone:
		return c.mgetPartly(ctx, cmd, parts[1:], q)
	}
	return errors.Is(err, nearcache.ErrDisconnected), err
}

// mgetPartly answers an MGET from L1 and from an MGET of the missing keys, where that pays. The error is the command's.
func (c *chain) mgetPartly(
	ctx context.Context, cmd *redis.SliceCmd, keys []string, q *adapter.Query,
) (answered bool, _ error) {
	partial, ok := c.cache.LookupPartial(ctx, keys, q)
	if !ok {
		return false, nil
	}
	args := []any{"mget"}
	for _, key := range partial.Missing() {
		args = append(args, key)
	}
	shorter := redis.NewSliceCmd(ctx, args...)
	err := c.sendOne(ctx, q, shorter)
	if err != nil {
		cmd.SetErr(err)
		return true, err
	}
	values := partial.Complete(ctx, q, shorter.Val())
	if values == nil {
		return false, nil
	}
	cmd.SetVal(values)
	return true, nil
}
