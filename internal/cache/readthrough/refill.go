package readthrough

import (
	"context"
	"iter"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/internal/reads/refill"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// Items yields the keys that L1 has stored, newest first. It implements refill.Cache.
func (p *Pipeline) Items() iter.Seq[refill.Item] {
	return func(yield func(refill.Item) bool) {
		if p.Flags()&readpolicy.Untracked != 0 {
			return
		}
		for name, added := range p.L1.Names.Newest() {
			if !yield(refill.Item{Cache: p, Name: name, Key: p.View.Key(name), Added: added}) {
				return
			}
		}
	}
}

// Refill fetches the entries again that L1 held before the server's tracking connection was lost. It implements
// refill.Cache.
func (p *Pipeline) Refill(ctx context.Context, from *servers.Server, items []refill.Item) (done refill.Progress) {
	batch := make([]keyRead, 0, len(items))
	for _, item := range items {
		if p.L1.NeedsName(item.Name, item.Added) {
			batch = append(batch, keyRead{Lookup: entries.Lookup{Key: item.Name, Hash: item.Key}})
		}
	}
	pl := p.NewPlan(&store.RefillStrategy)
	pl.Batch, pl.Refill = true, from
	// With per-key tracking, the disconnect has also ended the tracking of the last good values' keys. So save the
	// fetched values for fail-safe too, whose keys Redis tracks again.
	pl.SavesLastGood = p.FailSafe != nil && from.Capabilities().RegistersKeys
	p.runBatch(ctx, &pl, trace.SpanContext{}, batch)
	for _, k := range batch {
		if k.flight == nil {
			continue
		}
		done.Asked++
		reply := k.flight.Published.Reply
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
