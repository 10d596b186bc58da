package typed

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/readopt"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/spec"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/errs"
)

// An index caches hints: which item had a second key. Nobody invalidates them, so even a running Find may be outdated.
// A read therefore follows up to three leads, until the item confirms one, or until its own Find has answered:
//
//  1. The cached hint.
//  2. A new hint, which concurrent readers share. This step is left out if it would only repeat the old one.
//  3. The result of a Find for this read alone.
type index struct {
	*Cache
	find     loadFunc[string]
	dropping sync.Map // by second key, a channel that is closed once its hint is deleted
}

// An IndexCore is the Core of a nearcache.Index.
type IndexCore interface {
	First(ctx context.Context, secondKey string, o readopt.Options) Lead
	Next(ctx context.Context, secondKey string, o readopt.Options, unconfirmed Lead) Lead
	ForReader(error) error
	Close(context.Context) error
}

type hint struct {
	Key      string `json:"key"`
	Unlisted bool   `json:"unlisted"` // Find has named an item again that failed the check, as for another spelling
}

// A Lead is an item that may have the second key, or the error of the search.
type Lead struct {
	hint
	Err     error
	Final   bool // it comes from the read's own Find
	renewed bool
}

// OpenIndex makes an index of a cache. open validates a config, and calls Open.
func OpenIndex(
	of Core, prefix string, find loadFunc[string], notFound error, open func(Config) (Core, error),
) (IndexCore, error) {
	items := itemsOf(of)
	p, x := items.Reads, &index{find: find}
	if p.Load == nil && p.LoadMany == nil {
		return nil, fmt.Errorf("nearcache: index %q: the cache %q cannot load the item that Find names: "+
			"set its Config.Load or LoadMany", prefix, items.Name())
	}
	core, err := open(Config{
		Name: prefix, Prefix: prefix, NotFound: notFound,
		Values: ValuesOf[hint](nil, nil, nil), Load: x.loader(""),
		TTL: p.Expiry.TTL, LoadTimeout: p.LoadTimeout, MaxOrphanedLoads: p.MaxOrphanedLoads, slots: p.Runner.Slots,
		RequestScoped: items.requestScoped, CacheInTransaction: p.CacheInTransaction, FailSafe: items.failSafe,
	})
	if err != nil {
		return nil, err
	}
	x.Cache = itemsOf(core)
	return x, nil
}

func itemsOf(core Core) *Cache {
	if tagged, ok := core.(*Tagged); ok {
		return &tagged.items
	}
	return core.(*Cache)
}

// loader returns the loader of hints. unconfirmed is the key of an item that has just failed the check, or "".
func (x *index) loader(unconfirmed string) spec.KeyLoader {
	return LoaderOf(func(ctx context.Context, secondKey string) (hint, error) {
		key, err := x.find(ctx, secondKey)
		return hint{Key: key, Unlisted: key == unconfirmed}, err
	})
}

// First takes a hint of any age from L1, because the item must confirm it anyway. That saves reading the clock.
func (x *index) First(ctx context.Context, secondKey string, o readopt.Options) Lead {
	p := x.Reads
	hash := p.View.Key(secondKey)
	found, result := p.View.Get(hash, 0, 0)
	if entries.IsHit(found, result) {
		return Lead{hint: *erased.After[hint](found)}
	}
	lookup := entries.Lookup{Key: secondKey, Hash: hash, Found: found, Result: result}
	return leadOf(p.Get(ctx, lookup, p.Query(ctx, o), nil))
}

func (x *index) Next(ctx context.Context, secondKey string, o readopt.Options, old Lead) Lead {
	mayDrop := old.Err == nil && !old.renewed && x.Reads.Query(ctx, o).Stores()
	if mayDrop && !old.Unlisted && x.drop(ctx, secondKey) {
		lead := leadOf(x.GetItem(ctx, secondKey, x.loader(old.Key), o))
		lead.renewed = true
		return lead
	}
	o.Flags |= readopt.BypassL1 | readopt.BypassRedis
	lead := leadOf(x.GetItem(ctx, secondKey, nil, o))
	lead.Final = true
	if mayDrop && old.Unlisted && lead.Key != old.Key && errs.Failure(lead.Err) == nil {
		x.drop(ctx, secondKey)
	}
	return lead
}

func leadOf(r readthrough.Result) Lead {
	return Lead{hint: erased.As[hint](r.Value), Err: r.Err, Final: r.Source == readthrough.FromOwnLoad}
}

// drop deletes a hint, and reports whether that has ended within half of the reader's time. It is no invalidation: a
// hint that stays only costs a query, so the deletion is not deferred, announced or retried.
func (x *index) drop(ctx context.Context, secondKey string) (ended bool) {
	n, full := x.client.Node, x.Reads.Keys.Full(secondKey)
	done := make(chan struct{})
	run := func(ctx context.Context) {
		defer close(done)
		defer x.dropping.Delete(full)
		if !n.NoRedis && !n.Remote.CircuitOpen(full) {
			_ = n.Remote.DeleteEach(ctx, []string{full})
		}
		n.Overwritten(full)
	}
	running, joined := x.dropping.LoadOrStore(full, done)
	if !joined && !x.Reads.Lifetime.Go(context.Background(), run) {
		close(done) // the next read fails with ErrClosed
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = background.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	return background.Wait(ctx, running.(chan struct{})) == nil
}

func (x *index) ForReader(err error) error { return x.Reads.Errors.ForReader(err) }
