package readthrough

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// ReadRedis returns what Redis holds, and stores nothing. With the state l2.Held, an error means that the value does
// not decode.
func ReadRedis(ctx context.Context, p *Pipeline, key string) (erased.Value, l2.State, error) {
	o := p.outcomeOf(ctx, p.newPlan(&noStoreStrategy), key)
	if o.reply == nil {
		return o.value, l2.Unavailable, o.err
	}
	return o.value, o.reply.State, o.err
}

// ReadSource calls the loader and returns its result. It stores nothing.
func ReadSource(
	ctx context.Context, p *Pipeline, origin *reqctx.Request, key string, own OwnLoader,
) (erased.Value, error) {
	pl := p.newPlan(&noStoreStrategy)
	pl.asksRedis, pl.priority, pl.origin = false, loadcall.Background, origin
	pl.load, pl.loadMany = p.loaders(own, false)
	o := p.outcomeOf(loadcall.Outside(ctx), pl, key)
	if o.stale != nil {
		o.err = p.staleInput(o.stale)
	}
	return o.value, o.err
}

// StillServed reports whether L1 still serves the same record that a hit has returned, and the age of that record.
func StillServed(p *Pipeline, hit Hit) (age time.Duration, serves bool) {
	held, info, ok := p.View.PeekValue(hit.Hash)
	return info.Age, ok && held == hit.Found && info.State == localcache.Servable
}

// ServedAfterFence is StillServed after L1 has applied all earlier writes of the key's server. It reports false if that
// fence fails. A client without a staleness bound has no fence, and skips it.
func ServedAfterFence(ctx context.Context, p *Pipeline, hit Hit) (age time.Duration, serves bool) {
	if !p.Unbounded() && p.owner(hit.Key).FenceForRead(ctx) != nil {
		return 0, false
	}
	return StillServed(p, hit)
}
