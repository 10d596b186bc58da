package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/localcache"
)

// registerNotes makes Redis push the deletions of the items that fail-safe is about to remember, or has kept
// through a reconnect. A flight inherits the registration of the last good value that it will replace.
// The returned context is for the fetch, whose timeout includes a failed registration.
func (r *read[V]) registerNotes(ctx context.Context, flights []*flight[V]) context.Context {
	refillsLastGood := r.plan.refill != nil && r.FailSafe != nil
	needsNotes := r.plan.remembers || refillsLastGood
	if !needsNotes || !r.Node.Servers.TrackKeys {
		return ctx
	}
	notes := &r.Node.Notes
	var lacking []*flight[V]
	for _, f := range flights {
		f.Data.notes = max(f.Data.notes, r.FailSafe.Peek(f.Key).Notes)
		if !notes.Stands(f.Data.notes) {
			lacking = append(lacking, f)
		}
	}
	if len(lacking) == 0 {
		return ctx
	}
	began := localcache.Now()
	keys := lists.Map(lacking, func(f *flight[V]) string { return f.Data.key })
	registration := notes.Register(ctx, r.Keys.Prefix, keys)
	for _, f := range lacking {
		f.Data.notes = registration
	}
	if registration != 0 {
		return ctx
	}
	limit := send.TimeLimit(ctx, r.Node.RemoteTimeout)
	return send.WithTimeLimit(ctx, limit-min(localcache.Now().Sub(began), limit/2))
}

// mustCheck reports whether Redis must be asked for a missed deletion before a last good value is served.
func (p *Pipeline[V]) mustCheck(key string, last LastGood[V]) bool {
	n, prefix := p.Node, p.Keys.Prefix
	return !n.Notes.Arrive(prefix, key, last.Notes) && n.Pushes.MustCheck(prefix, key, localcache.Now().Add(-last.Age))
}
