package write

import (
	"context"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/errs"
)

// maxClockSkew is how much a TTL may seem to grow in a failover, because the servers' clocks differ.
const maxClockSkew = time.Second

// Touch restarts the TTL of an item. shortened means that the cache's default has replaced a longer TTL.
func (w *Writer) Touch(ctx context.Context, key string, override time.Duration) (shortened bool, _ Failures, _ error) {
	if err := w.Check(key); err != nil {
		return false, nil, err
	}
	if w.NoRedis {
		return false, nil, fmt.Errorf("%w: cache %q: Touch needs Redis, because it sets the TTL there", errs.ErrNoRedis, w.Keys.Cache)
	}
	var usual time.Duration
	if override == 0 {
		usual = w.Expiry.MaxRemote(expiry.Entry{}, 0) + maxClockSkew
	}
	failures, err := w.evictAndAnnounce(ctx, []string{key}, func(full []string) Failures {
		touched, hadMore, err := w.Redis.Touch(ctx, full[0], w.ttl(key, expiry.Entry{}, override), usual)
		shortened = hadMore
		if err == nil && !touched {
			return one(errs.ErrNotFound)
		}
		return one(node.Outage(ctx, err, "the TTL may not be set"))
	})
	return shortened, failures, err
}
