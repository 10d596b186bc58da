package service

import "time"

// backlogged returns a service whose source falls behind. Almost every read is a miss, so the pool is busy even while
// the source is healthy. When the source slows down, queries queue for longer than their readers wait. The spare
// capacity drains that queue slowly, unless the cache sheds the loads without a reader.
//
// The other services seldom get there: their few keys are soon cached, and their pools fit their cold start.
func (d dice) backlogged() Service {
	load, connections := d.duration(20*ms, 200*ms), d.count(4, 12)
	reads, utilization := d.count(600, 900), d.factor(0.6, 0.85)
	s := Service{
		Nodes:       oneOf(d, 1, 1, 2),
		RoundTrip:   d.duration(200*time.Microsecond, 2*ms),
		Keys:        20 * reads,
		TTL:         10 * time.Minute,
		LoadTimeout: oneOf(d, 5*time.Second, 30*time.Second),
		Source:      Source{Load: load, Spread: oneOf(d, 0.05, 0.2), Limit: Pool, Capacity: connections},
		Traffic: Traffic{
			Length:   rounded(scale(load, float64(reads)/(utilization*float64(connections)))),
			Reads:    reads,
			Deadline: d.multiple(load, 4, 10),
		},
		Event: Event{Kind: SlowSource},
	}
	if d.chance(50) {
		d.mixDeadlines(&s.Traffic, 5, 30)
	}
	s.Requests = d.requests(s)
	d.placeEvent(&s)
	return s
}
