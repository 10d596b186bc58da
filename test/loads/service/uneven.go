package service

import "time"

// The sources in this file are healthy, but their load times are uneven. One load says little about the next.

// heavyItems returns a large fleet that wants a few expensive items from a source with few cores. A repeated query
// slows down the first one, possibly beyond LoadTimeout.
func (d dice) heavyItems() Service {
	load, cores := d.duration(1500*ms, 3*time.Second), d.count(2, 4)
	s := Service{
		Nodes:       d.count(3*cores, 6*cores),
		RoundTrip:   d.duration(200*time.Microsecond, 2*ms),
		Keys:        d.count(50, 300),
		TTL:         10 * time.Minute,
		LoadTimeout: max(5*time.Second, rounded(3*load)),
		Source: Source{
			Load: load, HeavyKeys: d.count(1, 2), FastLoad: d.duration(2*ms, 10*ms), Spread: 0.05,
			Limit: Cores, Capacity: cores,
		},
		Traffic: Traffic{
			Length:   d.multiple(load, 5, 8),
			Reads:    d.count(600, 900),
			Deadline: d.multiple(load, 0.25, 1.2),
			Skewed:   true,
		},
	}
	s.Requests = d.requests(s)
	return s
}

// heavyTail returns a service whose loads range from a quick not-found result to many times the usual duration. All
// nodes want an item at once, as they do a token. In most of these services, even the slowest load is in time.
func (d dice) heavyTail() Service {
	load := d.duration(50*ms, 500*ms)
	slowest := d.multiple(load, 8, 30)
	s := Service{
		Nodes:       d.count(6, 12),
		RoundTrip:   d.duration(200*time.Microsecond, 2*ms),
		Keys:        d.count(100, 1500),
		TTL:         10 * time.Minute,
		NegativeTTL: time.Minute,
		LoadTimeout: max(5*time.Second, rounded(3*slowest)),
		Source: Source{
			Load: load, Tail: slowest, AbsentPercent: d.count(20, 50), FastLoad: d.duration(ms, 5*ms), Spread: 0.05,
		},
		Traffic: Traffic{
			Length:   d.multiple(slowest, 3, 6),
			Reads:    d.count(70, 120),
			Deadline: d.multiple(slowest, 1.1, 1.5),
			FanOut:   true,
		},
	}
	if d.chance(30) {
		s.Traffic.Deadline = d.multiple(slowest, 0.3, 0.8)
	}
	s.Requests = d.requests(s)
	d.addLimit(&s)
	return s
}

// slowRefreshes returns a service with reports that take longer than their readers wait. All reports are in Redis at the
// start, so a read fails only if the refreshes fall behind.
func (d dice) slowRefreshes() Service {
	load := d.duration(1500*ms, 4*time.Second)
	s := Service{
		Nodes:         oneOf(d, 1, 1, 2),
		RoundTrip:     d.duration(200*time.Microsecond, 2*ms),
		Keys:          d.count(40, 80),
		StoredPercent: 100,
		TTL:           d.multiple(load, 4, 6),
		LoadTimeout:   max(5*time.Second, rounded(3*load)),
		Source:        Source{Load: load, FastPercent: oneOf(d, 20, 50), FastLoad: d.duration(5*ms, 30*ms), Spread: 0.2},
	}
	s.Traffic = Traffic{Length: d.multiple(s.TTL, 3, 4), Reads: 25 * s.Keys, Deadline: d.duration(300*ms, time.Second)}
	if d.chance(50) {
		s.StaleWhileRevalidate = s.TTL
	} else {
		s.RefreshAhead = 0.5
	}
	if d.chance(50) {
		s.Source.Limit, s.Source.Capacity = NodePool, d.count(s.Keys/2, s.Keys)
	}
	s.Requests = d.requests(s)
	return s
}
