package readthrough

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/valuecodec"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// ForUpdate returns an item's current value and what its key holds, once no load or write of the key is running.
// If the value had to be loaded, the key holds a lease from before that load. The caller must replace it or give it back.
// A value that this cache cannot read is an error, unless the loader supplies the current one.
func (p *Pipeline[V]) ForUpdate(ctx context.Context, key string) (value V, exists bool, held l2.Reply, err error) {
	pl := plan[V]{asksRedis: true, lease: toUpdate, seesPrevious: true}
	pl.load, pl.loadMany = p.loaders(nil, false)
	pl.call, pl.priority = callerOf(ctx)
	inflight.InputsOf(ctx).Refuse("", "Compute has called Update")
	o := p.runOne(ctx, pl, key)
	switch {
	case o.reply == nil || o.reply.State == l2.Unavailable || errs.Failure(o.err) != nil:
		return value, false, held, o.err
	case o.reply.State == l2.Held && errors.Is(o.err, valuecodec.ErrOtherVersion):
		return value, false, held, fmt.Errorf("nearcache: cache %q: update: Redis holds %.100q only in another Config.Version, and there is no loader: call Set or Delete first",
			p.Keys.Cache, p.Keys.User(key))
	}
	return o.value, o.err == nil, *o.reply, nil
}
