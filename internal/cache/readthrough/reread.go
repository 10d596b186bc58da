package readthrough

import (
	"context"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
)

// A RereadMode says what Reread does about an item that Redis lacks.
type RereadMode uint8

// These are the modes of Reread.
const (
	LoadMissing RereadMode = iota // it loads the item, as a reader does
	AwaitLoad                     // it calls no loader, but waits for a running load
	FetchOnly                     // it neither loads nor waits; only for a cache with a loader
)

// Reread reads items into L1 in the background. It returns the keys that have ended with nothing to store, unless the
// cache takes no leases.
func (p *Pipeline) Reread(
	ctx context.Context, keys []string, origin *reqctx.Request, mode RereadMode,
) (unstorable map[string]bool) {
	q := p.Query(ctx, readpolicy.Options{Flags: readpolicy.Optional})
	pl := p.planRead(ctx, q, miss.OwnLoader{}, len(keys), len(keys) > 1)
	takesLeases := pl.LeasesMissing()
	pl.Origin, pl.IgnoresLeases = origin, mode == FetchOnly
	if mode != LoadMissing {
		pl.DropLoads()
	}
	batch := lists.Map(keys, func(key string) keyRead { return keyRead{Lookup: p.Look(key, q)} })
	missing := p.recheckL1(ctx, &pl, q, batch)
	if missing > 0 {
		p.runBatch(ctx, &pl, trace.SpanContext{}, batch)
	}
	if !takesLeases || ctx.Err() != nil { // after ctx has ended, the flights may still be running
		return nil
	}
	for i := range batch {
		if k := &batch[i]; !k.isReloadable() {
			lists.Put(&unstorable, k.Key, true)
		}
	}
	return unstorable
}

// isReloadable reports whether an answered read has found a cached result, or has had a load that is worth repeating.
func (k *keyRead) isReloadable() bool {
	if k.early {
		return false // the flight still runs
	}
	if k.flight == nil {
		return k.answer.Err == nil && !k.answer.Stale
	}
	o := &k.flight.Published
	if o.Reply == nil {
		return o.Reloadable
	}
	return o.Absent || o.Err == nil && !o.Expired
}
