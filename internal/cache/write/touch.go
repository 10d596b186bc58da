package write

import (
	"context"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/errs"
)

// maxClockSkew is how much a TTL may seem to grow in a failover, because the servers' clocks differ.
const maxClockSkew = time.Second

// Touch restarts the TTL of an item.
func (w *Writer) Touch(ctx context.Context, key string, o Options) error {
	ttl, err := w.TTLOverride(o)
	if err != nil {
		return err
	}
	return w.TouchError(w.ApplyTouch(ctx, key, ttl))
}

// ApplyTouch sends a Touch, and warns once if Config.TTL has replaced a longer TTL.
func (w *Writer) ApplyTouch(ctx context.Context, key string, override time.Duration) Result {
	if err := w.Check(key); err != nil {
		return Rejected(err)
	}
	if w.NoRedis {
		return Rejected(fmt.Errorf("%w: cache %q: Touch needs Redis, because it sets the TTL there",
			errs.ErrNoRedis, w.Keys.Cache))
	}
	var usual time.Duration
	if override == 0 {
		usual = w.Expiry.MaxRemote(expiry.Entry{}, 0) + maxClockSkew
	}
	shortened := false
	result := w.evictAndAnnounce(ctx, []string{key}, func(full []string) []error {
		touched, hadMore, err := w.Redis.Touch(ctx, full[0], w.chooseTTL(key, expiry.Entry{}, override), usual)
		shortened = hadMore
		if err == nil && !touched {
			return one(errs.ErrNotFound)
		}
		return one(node.Outage(ctx, err, "the TTL may not be set"))
	})
	if shortened {
		w.Reads.WarnOnce(readthrough.ShorteningTouch, "nearcache: Touch has shortened an item's TTL to Config.TTL: "+
			"pass the item's own TTL, as in Touch(ctx, key, nearcache.TTL(d))")
	}
	return result
}

// TouchError is CallerError for a Touch, whose ErrNotFound must match Config.NotFound too.
func (w *Writer) TouchError(r Result) error {
	r.Failures = one(w.Errors.ForReader(FirstFailure(r.Failures)))
	return w.CallerError("touch", r)
}
