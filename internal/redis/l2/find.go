package l2

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// FindsAny reports whether one of the keys exists, for a diagnosis. A key that cannot be read counts as missing, and a
// refusal is not reported in Health. It asks with PTTL, which the ACL of a reader allows.
func (r *Store) FindsAny(ctx context.Context, keys []string) bool {
	const missing = -2
	var found atomic.Bool
	ask := func(s *servers.Server, _ []int, part []string) error {
		redis := s.Send.Redis
		commands := lists.Map(part, func(key string) rueidis.Completed { return redis.B().Pttl().Key(key).Build() })
		return s.Send.RoundTrip(ctx, "PIPELINE", len(commands), func(ctx context.Context) error {
			for _, result := range redis.DoMulti(ctx, commands...) {
				if err := result.NonRedisError(); err != nil {
					return err
				}
				if ttl, err := result.AsInt64(); err == nil && ttl != missing {
					found.Store(true)
				}
			}
			return nil
		})
	}
	for batch := range slices.Chunk(keys, batchKeys) {
		if err := servers.Split(batch, r.Servers.Owners(batch), ask); err != nil || found.Load() {
			break
		}
	}
	return found.Load()
}
