package readthrough

import (
	"context"
	"iter"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/cache/names"
	"github.com/go-nearcache/nearcache/internal/cache/refill"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// refillStrategy rereads the entries of L1 after a reconnect. Its reads have no loader.
var refillStrategy = strategy{
	rules:       rules{loading: forCaller, fillsL1: true},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}

// Items yields the keys that L1 has stored, newest first. It implements refill.Cache.
func (p *Pipeline) Items() iter.Seq[refill.Item] {
	return func(yield func(refill.Item) bool) {
		if p.Flags()&Untracked != 0 {
			return
		}
		for name, added := range p.L1.names.Newest() {
			if !yield(refill.Item{Cache: p, Name: name, Key: p.View.Key(name), Added: added}) {
				return
			}
		}
	}
}

// needsName reports whether an element of the list of cached keys still stands for an entry of L1. It does not if the
// entry is gone, or if the key was cached again after added, which has added a newer element.
func (c *entryCache) needsName(key string, added names.Time) bool {
	filled, ok := c.View.FilledAt(c.View.Key(key))
	return ok && !names.At(int64(filled)).After(added)
}

// Refill fetches the entries again that L1 held before the server's tracking connection was lost. It implements
// refill.Cache.
func (p *Pipeline) Refill(ctx context.Context, from *servers.Server, items []refill.Item) (done refill.Progress) {
	batch := make([]keyRead, 0, len(items))
	for _, item := range items {
		if p.L1.needsName(item.Name, item.Added) {
			batch = append(batch, keyRead{Lookup: Lookup{Key: item.Name, Hash: item.Key}})
		}
	}
	pl := p.newPlan(&refillStrategy)
	pl.batch, pl.refill = true, from
	// With per-key tracking, the disconnect has also ended the tracking of the last good values' keys. So save the
	// fetched values for fail-safe too, whose keys Redis tracks again.
	pl.savesLastGood = p.FailSafe != nil && from.Capabilities().RegistersKeys
	p.runBatch(ctx, &pl, trace.SpanContext{}, batch)
	for _, k := range batch {
		if k.flight == nil {
			continue
		}
		done.Asked++
		reply := k.flight.published.reply
		if reply == nil || reply.State == l2.Unavailable {
			continue
		}
		done.Bytes += len(reply.Data)
		if k.flight.Token.Current() {
			done.Refilled++
		}
	}
	return done
}

// dropUnreplaced evicts an entry from before a reconnect, if its refill has asked Redis but stored nothing. The entry
// may be outdated, and ServeStale would go on serving it.
func (fr *Fetcher) dropUnreplaced(f *Fetch) {
	if _, old := fr.L1.View.Reread(f.Key, f.from.Shard); old && f.Token.Current() {
		fr.L1.View.Invalidate(f.Key, localcache.Local)
	}
}
