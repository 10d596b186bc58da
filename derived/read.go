package derived

import (
	"context"
	"errors"
	"slices"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// Get returns the value of a key from L1, or else computes it. Concurrent readers of a key share one computation.
//
// Each input of the value satisfies the staleness bound of this read: Options.MaxStaleness, nearcache.MaxStaleness or nearcache.Fresh.
// A read with a nearcache.Bypass passes it on to the typed reads of a computation of its own, whose result is not kept.
//
// A hit succeeds even if ctx has ended. Otherwise Get returns when ctx ends, and the computation goes on.
// A value that depends on itself fails with nearcache.ErrLoadCycle.
func (c *Cache[K, V]) Get(ctx context.Context, key K, options ...nearcache.ReadOption) (V, error) {
	// This is the hit path. It must not allocate or block: measure changes with "make bench".
	q := c.switches.Query(ctx, extension.ReadOptions(options))
	found, _ := c.view.Get(c.hash(key), q.Began, q.Began)
	if found != nil && q.Flags() == 0 && found.key == key && found.inputs.Covers(q.NotBefore) {
		return found.value, found.err
	}
	item, err := c.read(ctx, key, q, found)
	return item.Value, err
}

// GetItem is Get for a caller that needs to know whether the value is stale. It is stale if an input was, or if
// nearcache.ServeStale serves it while a tracking connection is down.
func (c *Cache[K, V]) GetItem(ctx context.Context, key K, options ...nearcache.ReadOption) (nearcache.Item[V], error) {
	q := c.switches.Query(ctx, extension.ReadOptions(options))
	found, _ := c.view.Get(c.hash(key), q.Began, q.Began)
	return c.read(ctx, key, q, found)
}

// An answer is a result for one reader.
type answer[K comparable, V any] struct {
	*result[K, V]
	stale *inflight.Staleness
}

// read continues after the lookup in L1. It also tells an enclosing loader or Compute what it has read.
func (c *Cache[K, V]) read(ctx context.Context, key K, q readthrough.Query, found *result[K, V]) (item nearcache.Item[V], err error) {
	var a answer[K, V]
	if found != nil && found.key == key {
		a = c.reuse(ctx, found, q)
	}
	if a.result == nil {
		if found != nil {
			c.counts.refused.Add(1)
		}
		a, err = c.miss(ctx, key, q, found)
	}
	outer := inflight.InputsOf(ctx)
	if err == nil {
		outer.Include(a.inputs)
		item.Value, err = a.value, a.err
	}
	if outer != nil && errs.Failure(err) != nil {
		outer.Refuse("", "a read of the derived cache "+c.config.Name+" failed")
	}
	if a.stale != nil {
		inflight.CallOf(ctx).Taint(*a.stale)
		if err == nil {
			item.Stale, item.Age, item.Reason = true, a.stale.Age, a.stale.Reason
		}
	}
	return item, err
}

// reuse answers with a result from before the read, if its inputs satisfy the read, after a fence if necessary.
func (c *Cache[K, V]) reuse(ctx context.Context, r *result[K, V], q readthrough.Query) (none answer[K, V]) {
	switch {
	case q.NotBefore == localcache.Never || r.inputs.End() != nil || localcache.Now() >= r.inputs.Deadline():
		return none
	case r.inputs.Covers(q.NotBefore):
		return answer[K, V]{result: r}
	}
	bounded := q.Flags()&readthrough.Bounded != 0
	wants := readpolicy.Query{Began: q.Began, NotBefore: q.NotBefore, Nested: inflight.CallOf(ctx) != nil, Offline: !q.AsksRedis()}
	behind, _ := r.inputs.Behind(q.NotBefore)
	var unfenced error
	if !slices.ContainsFunc(behind, func(s *servers.Server) bool { return !wants.WantsFence(s, localcache.Stale) }) {
		notBefore := q.NotBefore
		if unfenced = fence(ctx, behind); unfenced == nil {
			notBefore = min(notBefore, q.Began) // see readpolicy.Fresh
		}
		if r.inputs.Covers(notBefore) && localcache.Now() < r.inputs.Deadline() {
			return answer[K, V]{result: r}
		}
	}
	behind, asOf := r.inputs.Behind(q.NotBefore)
	// The fence may learn of a lost connection a moment before the shard does.
	disconnected := errors.Is(unfenced, tracking.ErrLinkDown) || !slices.ContainsFunc(behind, func(s *servers.Server) bool { return s.Shard.Live() })
	rules, now := c.node.Rules, localcache.Now()
	servesStale := rules.OnDisconnect == readpolicy.ServeStale && !bounded && !r.inputs.Mirrored() // a mirror has a StaleLimit of its own
	if servesStale && len(behind) > 0 && disconnected && now < r.inputs.Deadline() && r.inputs.Covers(now.Add(-rules.StaleLimit)) {
		return answer[K, V]{r, &inflight.Staleness{Age: now.Sub(asOf), Reason: nearcache.ErrDisconnected}}
	}
	return none
}

func fence(ctx context.Context, primaries []*servers.Server) error {
	return servers.InParallel(primaries, func(s *servers.Server) error { return s.FenceForRead(ctx) })
}

// miss answers a read with a computation. refused is the result in L1 that has not satisfied it, or nil.
func (c *Cache[K, V]) miss(ctx context.Context, key K, q readthrough.Query, refused *result[K, V]) (a answer[K, V], err error) {
	if err := c.scope.Err(); err != nil {
		return a, err
	}
	if ctx.Err() != nil {
		return a, context.Cause(ctx)
	}
	text, err := keycodec.Format(key) // it may call the user's code, whose panic belongs to the reader
	if err != nil {
		return a, err
	}
	c.counts.misses.Add(1)
	ctx, span := c.node.Telemetry.StartGet(ctx, c.config.Name)
	defer func() {
		if err != nil {
			span.End(err)
		} else {
			span.End(errs.Failure(a.err))
		}
	}()
	own := q.Flags() & (readthrough.Bypass | readthrough.Bounded)
	if own&readthrough.Bypass == 0 {
		// A shared computation accepts stale inputs. A read with a bound of its own then has to compute again.
		if a, err = c.share(ctx, key, text, q, refused); err != nil || a.stale == nil || own == 0 {
			return a, err
		}
	}
	run := newComputation[K, V](key, text, q.NotBefore, own)
	c.start(ctx, run, func() {})
	return run.wait(ctx)
}
