package readthrough

import (
	"context"
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Report has what a batch returns besides its items.
type Report struct {
	Failures []Failure
	Stale    inflight.Staleness // describes the oldest stale answer; its Reason is nil if there is none
}

// GetMany reads several items of a cache of V. A key that is not found is neither in the map nor among the failures.
// clone copies each value for the reader, and may be nil.
func GetMany[V any](
	ctx context.Context, p *Pipeline, keys []string, o Options, clone *func(V) V,
) (map[string]V, Report) {
	items := make(map[string]V, len(keys))
	m := many{Pipeline: p, query: p.Query(ctx, o), keys: len(keys)}
	for _, key := range keys {
		if hit := m.look(ctx, key); hit != nil {
			items[key] = CopyForReader(*erased.After[V](hit), clone)
		} else if _, duplicate := items[key]; !duplicate {
			items[key] = *new(V) // a placeholder, to find duplicates
			m.addMiss()
		}
	}
	report := m.finish(ctx)
	for i := range m.batch {
		if s := &m.batch[i]; s.answer.Err == nil {
			items[s.Key] = CopyForReader(erased.As[V](s.answer.Value), clone)
		} else {
			delete(items, s.Key)
		}
	}
	return items, report
}

// Warm reads several items, and returns once L1 holds them.
func (p *Pipeline) Warm(ctx context.Context, keys []string) []Failure {
	seen := make(map[string]bool, len(keys))
	m := many{Pipeline: p, query: p.Query(ctx, Options{Flags: Warming}), keys: len(keys)}
	for _, key := range keys {
		if m.look(ctx, key) == nil && !seen[key] {
			m.addMiss()
		}
		seen[key] = true
	}
	return m.finish(ctx).Failures
}

// many is the state of one GetMany or Warm. It has no type parameter, so its code is compiled once for all value types.
type many struct {
	*Pipeline
	query Query
	keys  int       // how many keys the reader has asked for
	seen  int       // how many keys look has looked up
	miss  Lookup    // the last lookup that missed
	batch []keyRead // the distinct misses
	due   []DueItem
}

// look is the first look at L1. It returns the record of a hit with a value, or nil.
func (m *many) look(ctx context.Context, key string) *Record {
	m.seen++
	hash := m.View.Key(key)
	found, result := m.View.Get(hash, m.query.Began, m.query.NotBefore)
	if result != localcache.Hit || found.Absent {
		m.miss = Lookup{key, hash, found, result}
		return nil
	}
	if m.NeedsHooks(m.query, found) {
		l := Lookup{key, hash, found, result}
		m.Served(ctx, l, m.query, nil)
		m.due = appendDue(m.due, l, m.query)
	}
	return found
}

// addMiss adds the key that look has just missed to the batch for Redis.
func (m *many) addMiss() {
	if len(m.batch) == cap(m.batch) { // append's small steps would allocate five times the final size
		m.batch = slices.Grow(m.batch, min(m.keys-m.seen+1, max(3*len(m.batch), 16)))
	}
	m.batch = append(m.batch, keyRead{Lookup: m.miss})
}

// finish answers the misses, and refreshes the hits that are due.
func (m *many) finish(ctx context.Context) (report Report) {
	due := m.refreshHits(ctx, m.due, nil)
	if len(m.batch) > 0 {
		m.readMany(ctx, m.planRead(ctx, m.query, nil, m.keys, true), m.query, m.batch)
	}
	m.refreshInCall(ctx, due, nil)
	for i := range m.batch {
		s := &m.batch[i]
		if s.answer.Stale && s.answer.Age >= report.Stale.Age {
			report.Stale = inflight.Staleness{Age: s.answer.Age, Reason: s.answer.Reason}
		}
		if s.answer.Err == nil {
			continue
		}
		if err := m.handOut(ctx, m.query, s.answer.Err); errs.Failure(err) != nil {
			report.Failures = append(report.Failures, Failure{s.Key, err})
		}
	}
	return report
}

// readMany answers a batch after the first look at L1.
func (p *Pipeline) readMany(ctx context.Context, pl plan, q Query, batch []keyRead) {
	missing := p.local(ctx, &pl, q, batch)
	if missing == 0 {
		p.reportStaleHits(ctx, batch)
		return
	}
	ctx, span := p.Node.Telemetry.StartGet(ctx, p.Keys.Cache)
	span.SetKeyCount(missing)
	p.run(ctx, pl, span.SpanContext(), batch)
	p.serveStale(ctx, &pl, q, batch)
	if pl.warms {
		p.warm(ctx, pl, span.SpanContext(), batch)
	}
	p.reportStale(span, batch)
	p.reportMisses(batch)
	span.End(firstFailure(batch))
}
