package l2

import (
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// A Shard holds those keys of a call that one primary owns.
type Shard struct {
	Keys    []string
	Indexes []int // of Keys, among the keys of the call
	server  *servers.Server
}

// ByShard calls write for all shards in parallel. It returns one result per key. write does the same, or returns nil.
//
// Call RunDetached inside write, and not around ByShard. Otherwise a slow shard would hide the results of the others
// from a caller whose context ends.
func (r *Store) ByShard(keys []string, write func(Shard) []error) []error {
	results := make([]error, len(keys))
	_ = servers.Split(keys, r.Servers.Owners(keys), func(s *servers.Server, indexes []int, own []string) error {
		for n, err := range write(Shard{Keys: own, Indexes: indexes, server: s}) {
			results[indexes[n]] = err
		}
		return nil
	})
	return results
}

// DeleteEach deletes keys in pipelined batches, and returns one result per key.
func (r *Store) DeleteEach(ctx context.Context, keys []string) []error {
	return lists.Map(r.eachRepeated(ctx, "PIPELINE DEL", keys, func(redis rueidis.Client, i int) rueidis.Completed {
		return redis.B().Del().Key(keys[i]).Build()
	}), rueidis.RedisResult.Error)
}

// eachRepeated is Store.each for commands that are safe to execute twice: deletions and tombstones. It resends the
// commands that met a broken connection.
func (r *Store) eachRepeated(ctx context.Context, operation string, keys []string, command send.Builder) []rueidis.RedisResult {
	results, open := make([]rueidis.RedisResult, len(keys)), make([]int, len(keys))
	for i := range open {
		open[i] = i
	}
	_ = send.RepeatIfBroken(ctx, r.RemoteTimeout, func() (broken error) {
		sent := open
		open = nil
		build := func(redis rueidis.Client, n int) rueidis.Completed { return command(redis, sent[n]) }
		for n, result := range r.each(ctx, true, operation, lists.Pick(keys, sent), build) {
			results[sent[n]] = result
			if err := result.Error(); err != nil && send.ConnectionBroke(err) {
				open, broken = append(open, sent[n]), err
			}
		}
		return broken
	})
	return results
}

// each sends one command per key, in batches per server, and returns the results in the order of the keys. command gets
// the key's index. With waitForPrimary, each waits during a failover until the address leads to a primary. Commands for
// leases do not wait, because a load can go on without a lease.
func (r *Store) each(ctx context.Context, waitForPrimary bool, operation string, keys []string, command func(rueidis.Client, int) rueidis.Completed) []rueidis.RedisResult {
	results := make([]rueidis.RedisResult, len(keys))
	_ = servers.Split(keys, r.Servers.Owners(keys), func(s *servers.Server, indexes []int, _ []string) error {
		redis := s.Send.Redis
		if waitForPrimary {
			redis = s.Send.WaitForPrimary(redis)
		}
		sent := make([]send.Operation, len(indexes))
		replies, _ := s.Send.Each(ctx, redis, operation, len(indexes), func(redis rueidis.Client, n int) rueidis.Completed {
			built := command(redis, indexes[n])
			sent[n] = send.OperationOf(built.Commands())
			return built
		})
		for n, i := range indexes {
			s.Send.Refusals.Record(ctx, sent[n], keys[i], reply.FirstError(replies[n].Error()))
			results[i] = replies[n]
		}
		return nil
	})
	return results
}
