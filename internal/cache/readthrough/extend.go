package readthrough

import (
	"context"
	"slices"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// Extend is Refresh for the cache of tag generations (the version of each tag), which has no loader. It restarts the
// TTLs that are about to end. For a key that it has not extended, it normally returns a pause of an hour.
func (p *Pipeline) Extend(ctx context.Context, _ *reqctx.Request, keys []string, _ OwnLoader) (pauses []time.Duration) {
	if p.Lifetime.Err() != nil {
		return make([]time.Duration, len(keys))
	}
	batch := lists.Map(keys, func(key string) keyRead { return keyRead{Lookup: Lookup{Key: key, Hash: p.View.Key(key)}} })
	pl := p.newPlan(&noStoreStrategy)
	pl.batch = len(keys) > 1
	p.runBatch(loadcall.Outside(ctx), &pl, trace.SpanContextFromContext(ctx), batch)
	if ctx.Err() != nil { // the flights may still be running, so their outcomes must not be read
		return make([]time.Duration, len(keys))
	}
	var due []int
	for i, k := range batch {
		o := &k.flight.published
		if o.err == nil && p.due(k.Key, o.reply) && p.Node.Remote.AllowWrites(p.Keys.Prefix, k.Key) == nil {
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
			p.View.Invalidate(batch[due[n]].Hash, localcache.Local)
		}
	}
	if len(extended) > 0 {
		_ = p.Node.Remote.Announce(ctx, extended) // a failed announcement is retried in the background
	}
	return pauses
}
