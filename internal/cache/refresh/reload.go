package refresh

import (
	"cmp"
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
)

// A Reloader refreshes the items of a cache with its loader.
type Reloader struct{ Reads *readthrough.Pipeline }

// Refresh reloads the items that are close to their expiry in Redis, unless another node wins the right to do so: see
// store.RefreshStrategy. For each key it returns how long to pause before the next try, which is 0 if it has stored a
// new value. origin is nil if ctx belongs to a reader that waits for the refresh.
func (r Reloader) Refresh(
	ctx context.Context, origin *reqctx.Request, keys []string, own miss.OwnLoader,
) (pauses []time.Duration) {
	p := r.Reads
	if p.Lifetime.Err() != nil || ctx.Err() != nil { // skip the queued refreshes, so that Close does not wait for them
		return make([]time.Duration, len(keys))
	}
	pl := p.NewPlan(&store.RefreshStrategy)
	pl.SeesPrevious, pl.Priority, pl.Batch = true, loadcall.Background, len(keys) > 1
	pl.Load, pl.LoadMany = p.Loaders(own, pl.Batch)
	pl.Origin = origin
	reading := ctx
	if origin != nil {
		reading = loadcall.Outside(ctx)
	}
	flights, pauses := p.Run(reading, pl, keys), make([]time.Duration, len(keys))
	for i := range keys {
		f := flights.At(i)
		if ctx.Err() != nil || f.Published.Stored {
			continue
		}
		ttl := cmp.Or(max(f.Reply.TTL, 0), p.Expiry.TTL)
		pauses[i] = min(max(min(ttl, p.Expiry.RefreshWindow(ttl))/4, time.Millisecond), p.LeaseTTL())
	}
	return pauses
}
