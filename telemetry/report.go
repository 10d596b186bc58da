package telemetry

import (
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

// report passes each value of a snapshot to the SDK, as an observation of its instrument.
func (o *observer) report(to metric.Observer, s *Snapshot) {
	r := reporter{o, &o.telemetry.instruments, to}
	for n := range s.Caches {
		r.cache(&s.Caches[n])
	}
	if s.MemoryLimit > 0 {
		r.store(&s.Store)
		r.count(r.memoryUsage, s.MemoryUsage)
		r.count(r.memoryLimit, s.MemoryLimit)
	}
	r.split(r.flushes, reasonKey, []part{
		{"reconnect", s.Flushes.Reconnect}, {"overflow", s.Flushes.Overflow}, {"flushall", s.Flushes.FlushAll},
		{"topology", s.Flushes.Topology}, {"manual", s.Flushes.Manual}, {"gap", s.Flushes.Gap},
	})
	r.count(r.undelivered, s.Undelivered.Waiting)
	r.gauge(r.undeliveredAge, s.Undelivered.Age.Seconds())
	r.count(r.lost, s.Undelivered.Lost)
	r.count(r.repeated, s.Undelivered.Repeated)
	if s.Source.Relays > 0 {
		r.gauge(r.sourceAge, s.Source.Age.Seconds())
		r.count(r.sourceFailures, s.Source.Failures)
		r.count(r.unclaimed, s.Source.Unclaimed)
		r.count(r.sourceProblems, s.Source.Problems)
	}
	for _, refusal := range s.Refusals {
		r.count(r.refusals, 1, append(serverAttributes(refusal.Server), reasonKey.String(refusal.Reason), whatKey.String(refusal.Operation))...)
	}
	for n := range s.Links {
		r.link(&s.Links[n])
	}
}

// A reporter reports the metrics of one snapshot. It reports zeroes too: if a counter first appeared at its first
// event, a rate query would miss that event.
type reporter struct {
	*observer
	*instruments
	to metric.Observer
}

func (r *reporter) cache(c *CacheSnapshot) {
	cache := cacheKey.String(c.Name)
	r.tier("local", &c.Local, cache)
	r.tier("remote", &c.Remote, cache)
	r.tier("source", &c.Source, cache)
	r.split(r.loadCoalesced, scopeKey, []part{{string(ScopeProcess), c.Coalesced.Process}, {string(ScopeFleet), c.Coalesced.Fleet}}, cache)
	r.count(r.unstored, c.Unstored, cache)
	r.count(r.undecodable, c.Undecodable, cache)
	r.count(r.oversized, c.Oversized, cache)
	r.count(r.failSafe, c.FailSafe, cache)
	r.count(r.abandoned, c.Abandoned, cache)
	r.count(r.stuck, c.Stuck, cache)
	r.count(r.shed, c.Shed, cache)
	r.count(r.queued, c.Queued, cache)
	if s := &c.Shadow; s.Enabled {
		r.split(r.shadows, resultKey, []part{
			{"same", s.Same}, {"different", s.Different}, {"unresolved", s.Unresolved}, {"skipped", s.Skipped},
		}, cache)
	}
	v := &c.Verification
	if !v.Enabled {
		return
	}
	r.split(r.verifications, resultKey, []part{
		{"coherent", v.Coherent}, {"wrong", v.Wrong}, {"unresolved", v.Unresolved}, {"skipped", v.Skipped},
	}, cache)
	if compared := v.Coherent + v.Wrong; compared > 0 {
		r.gauge(r.consistency, float64(v.Coherent)/float64(compared), cache)
	}
}

// tier reports nearcache.requests for one tier of a cache. It omits the series for errors until an error has occurred,
// because this metric is the first to reach the SDK's cardinality limit.
func (r *reporter) tier(name string, found *Results, cache attribute.KeyValue) {
	results := []part{
		{"hit", found.Hit}, {"miss", found.Miss}, {"stale", found.Stale},
		{"negative", found.Negative}, {"bypass", found.Bypass},
	}
	if found.Error > 0 {
		results = append(results, part{"error", found.Error})
	}
	r.split(r.requests, resultKey, results, cache, tierKey.String(name))
}

func (r *reporter) store(s *StoreSnapshot) {
	r.count(r.itemCount, s.Items)
	r.split(r.evictions, reasonKey, []part{
		{"capacity", s.Evictions.Capacity}, {"expired", s.Evictions.Expired}, {"rejected", s.Evictions.Rejected},
	})
	r.source("tracking", s.Invalidations.Tracking)
	r.source("broadcast", s.Invalidations.Broadcast)
	r.source("local", s.Invalidations.Local)
	r.split(r.fillsRejected, reasonKey, []part{
		{"invalidated", s.FillsRejected.Invalidated}, {"epoch", s.FillsRejected.Epoch}, {"capacity", s.FillsRejected.Capacity},
	})
}

func (r *reporter) source(name string, met Effects) {
	r.split(r.invalidations, effectKey, []part{{"evicted", met.Evicted}, {"absent", met.Absent}}, sourceKey.String(name))
}

func (r *reporter) link(l *LinkSnapshot) {
	role := "primary"
	if l.Replica {
		role = "replica"
	} else if l.Bus {
		role = "bus"
	}
	link := append(serverAttributes(l.Server), roleKey.String(role))
	r.count(r.reconnects, l.Reconnects, link...)
	if l.Staleness >= 0 {
		r.gauge(r.staleness, l.Staleness.Seconds(), link...)
	}
	if l.Mode == "" {
		return
	}
	modes := []part{{"tracking", 0}, {"broadcast", 0}, {"ttl", 0}, {"off", 0}}
	for n := range modes {
		if modes[n].value == l.Mode {
			modes[n].count = 1
		}
	}
	r.split(r.mode, modeKey, modes, link...)
}

// A part is one value of an attribute with its count, such as reason "expired" with the number of expired entries.
type part struct {
	value string
	count int64
}

// split reports one series for each part. The series share attributes, and differ in the attribute by.
func (r *reporter) split(instrument metric.Int64Observable, by attribute.Key, parts []part, attributes ...attribute.KeyValue) {
	var series labels
	last := copy(series[:], attributes)
	for _, p := range parts {
		series[last] = by.String(p.value)
		r.count(instrument, p.count, series[:last+1]...)
	}
}

func (r *reporter) count(instrument metric.Int64Observable, n int64, attributes ...attribute.KeyValue) {
	r.to.ObserveInt64(instrument, n, r.with(attributes)...)
}

func (r *reporter) gauge(instrument metric.Float64Observable, value float64, attributes ...attribute.KeyValue) {
	r.to.ObserveFloat64(instrument, value, r.with(attributes)...)
}

// labels is the map key for a series: its attributes, except for the client's name. The longest list has four: a
// server's address and port, and two more.
type labels [4]attribute.KeyValue

// maxSeries limits the attribute sets that an observer caches. A long-lived process can see thousands of server
// addresses.
const maxSeries = 1 << 14

// with returns the options that attach the attributes and the client's name to an observation. It caches them, so that
// a collection need not build them again.
func (o *observer) with(attributes []attribute.KeyValue) []metric.ObserveOption {
	var key labels
	copy(key[:], attributes)
	if known, ok := o.series[key]; ok {
		return known
	}
	if len(o.series) == maxSeries {
		clear(o.series)
	}
	o.series[key] = []metric.ObserveOption{measuredWith([]attribute.KeyValue{o.telemetry.nameAttr}, attributes)}
	return o.series[key]
}
