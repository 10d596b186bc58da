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

// A Yield receives one item of a batch: the record of a hit, or else the value. Other readers share either.
type Yield func(key string, hit *Record, value erased.Value)

// Into returns a Yield that fills a map. clone makes the reader's own values, and may be nil.
func Into[V any](items map[string]V, clone *func(V) V) Yield {
	return func(key string, hit *Record, value erased.Value) {
		if hit != nil {
			items[key] = CopyForReader(*erased.After[V](hit), clone)
		} else {
			items[key] = CopyForReader(erased.As[V](value), clone)
		}
	}
}

// GetMany reads several items. A key that is not found is neither yielded nor a failure.
func (p *Pipeline) GetMany(ctx context.Context, keys []string, o Options, yield Yield) Report {
	m := many{Pipeline: p, query: p.Query(ctx, o), keys: len(keys)}
	missed := make(map[string]struct{})
	for i, key := range keys {
		hash := p.View.Key(key)
		found, result := p.View.Get(hash, m.query.Began, m.query.NotBefore)
		if result == localcache.Hit && !found.Absent {
			if p.NeedsHooks(m.query, found) {
				m.served(ctx, Lookup{key, hash, found, result})
			}
			yield(key, found, erased.Value{})
		} else if _, duplicate := missed[key]; !duplicate {
			missed[key] = struct{}{}
			m.addMiss(Lookup{key, hash, found, result}, len(keys)-i)
		}
	}
	report := m.finish(ctx)
	for i := range m.batch {
		if s := &m.batch[i]; s.answer.Err == nil {
			yield(s.Key, nil, s.answer.Value)
		}
	}
	return report
}

// Warm reads several items, and returns once it has stored them in L1, as far as L1 accepts them.
func (p *Pipeline) Warm(ctx context.Context, keys []string) []Failure {
	return p.GetMany(ctx, keys, Options{Flags: Warming}, func(string, *Record, erased.Value) {}).Failures
}

// many is the state of one GetMany.
type many struct {
	*Pipeline
	query Query
	keys  int       // how many the reader has asked for
	batch []keyRead // the distinct misses
	due   []DueItem // the hits that need a refresh
}

// served calls the hooks for a hit.
func (m *many) served(ctx context.Context, l Lookup) {
	m.Served(ctx, l, m.query, nil)
	m.due = appendDue(m.due, l, m.query)
}

// addMiss adds a miss to the batch. left counts this key and those after it.
func (m *many) addMiss(l Lookup, left int) {
	if len(m.batch) == cap(m.batch) { // append's small steps would allocate five times the final size
		m.batch = slices.Grow(m.batch, min(left, max(3*len(m.batch), 16)))
	}
	m.batch = append(m.batch, keyRead{Lookup: l})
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
