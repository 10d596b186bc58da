package tags

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// An Extender refreshes the cache of tag generations, which has no loader.
type Extender struct{ Reads *readthrough.Pipeline }

// Extend restarts the TTLs that are about to end. It takes the place of refresh.Reloader.Refresh. For a key that it has
// not extended, it normally returns a pause of an hour.
func (e Extender) Extend(
	ctx context.Context, _ *reqctx.Request, keys []string, _ miss.OwnLoader,
) (pauses []time.Duration) {
	p := e.Reads
	if p.Lifetime.Err() != nil {
		return make([]time.Duration, len(keys))
	}
	pl := p.NewPlan(&store.NoStoreStrategy)
	pl.Batch = len(keys) > 1
	flights := p.Run(loadcall.Outside(ctx), pl, keys)
	if ctx.Err() != nil { // the flights may still be running, so their outcomes must not be read
		return make([]time.Duration, len(keys))
	}
	var due []int
	for i, key := range keys {
		o := &flights.At(i).Published
		if o.Err == nil && p.L1.Due(key, o.Reply) && p.Node.Remote.AllowWrites(p.Keys.Prefix, key) == nil {
			due = append(due, i)
		}
	}
	pauses = slices.Repeat([]time.Duration{time.Hour}, len(keys))
	full := lists.Map(lists.Pick(keys, due), p.Keys.Full)
	var extended []string
	for n, renewed := range p.Node.Remote.RenewGenerations(ctx, full, p.Expiry.TTL) {
		if renewed {
			extended = append(extended, full[n])
			pauses[due[n]] = 0
			// A node does not receive its own announcements from the bus, so evict the key here.
			p.View.Invalidate(flights.At(due[n]).Key, localcache.Local)
		}
	}
	if len(extended) > 0 {
		_ = p.Node.Remote.Announce(ctx, extended) // a failed announcement is retried in the background
	}
	return pauses
}
