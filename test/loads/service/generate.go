package service

import (
	"math"
	"math/rand/v2"
	"time"
)

// Generate returns the service of a seed, with the advised limits.
func Generate(seed uint64) Service {
	d := dice{rand.New(rand.NewPCG(seed, 0))}
	var s Service
	// Each family has at least 5 % of the seeds, so losing a whole family fails the comparison.
	switch seed % 20 {
	case 0, 10:
		s = d.backlogged()
	case 3, 8, 13, 18:
		s = d.partlySick(LockedTable, HungTenant, SickNode)
	case 1:
		s = d.heavyItems()
	case 6:
		s = d.heavyTail()
	case 11:
		s = d.slowRefreshes()
	case 16:
		s = d.newNode()
	case 2:
		s = d.busyPool()
	case 9:
		s = d.taggedLists()
	case 12:
		s = d.hotItems()
	default:
		s = d.ordinary()
	}
	s.Advised = s.advice()
	return s
}

// ordinary returns a service whose TTL and LoadTimeout fit its loads, and whose source fits its demand.
func (d dice) ordinary() Service {
	s := Service{
		Nodes:         oneOf(d, 1, 2, 2, 3, 4, 6),
		RoundTrip:     d.duration(200*time.Microsecond, 2*ms),
		StoredPercent: oneOf(d, 0, 0, 50, 90),
		Source:        d.source(),
	}
	s.Traffic = d.traffic(s.Source.Load)
	s.Event.Kind = oneOf(d, NoEvent, NoEvent, SlowSource, RedisPause, KilledNode)
	if s.Event.Kind == RedisPause && d.chance(50) {
		// A pause matters most while many reads want items that only Redis has, as after a deployment.
		s.StoredPercent = 90
		s.Traffic.Bursts = d.count(4, 8)
	}
	s.Transactions = s.suitsTransactions() && d.chance(15)
	s.Keys = d.keys(s)
	d.addBatches(&s)
	s.TTL = d.ttl(s)
	s.LoadTimeout = max(5*time.Second, rounded(3*s.longestLoad()))
	s.Requests = d.requests(s)
	d.addLimit(&s)
	d.placeEvent(&s)
	return s
}

func (d dice) source() Source {
	s := Source{Load: d.duration(5*ms, 20*time.Second), Spread: oneOf(d, 0.05, 0.2)}
	if s.Load >= 100*ms && d.chance(35) {
		s.FastPercent = oneOf(d, 50, 80, 95)
		s.FastLoad = d.duration(5*ms, 30*ms)
	}
	if d.chance(75) {
		s.PerRow = d.duration(100*time.Microsecond, 20*ms)
	}
	return s
}

func (d dice) traffic(load time.Duration) Traffic {
	t := Traffic{
		Length:   max(d.duration(6*time.Second, 20*time.Second), d.multiple(load, 6, 12)),
		Reads:    d.count(300, 900),
		Deadline: d.deadline(load),
		Skewed:   d.chance(50),
	}
	if d.chance(30) {
		t.Bursts = d.count(4, 15)
	}
	if d.chance(40) {
		t.Writes = d.count(t.Reads/100, t.Reads/8)
		t.WriteKind = oneOf(d, Set, Delete)
	}
	return t
}

func (d dice) deadline(load time.Duration) time.Duration {
	const shortest, longest = 100 * ms, time.Minute
	var deadline time.Duration
	switch percent := d.IntN(100); {
	case percent < 8:
		return 0
	case percent < 30:
		deadline = d.multiple(load, 0.05, 0.8)
	case percent < 60:
		deadline = d.multiple(load, 1.25, 2.5)
	default:
		deadline = d.multiple(max(load, 50*ms), 2.5, 20)
	}
	return min(max(deadline, shortest), longest)
}

// missesFail reports whether a slow key takes longer than its reader waits.
func (s Service) missesFail() bool {
	return s.Traffic.Deadline != 0 && s.Traffic.Deadline < s.Source.Load
}

// suitsTransactions reports whether a load is short enough to run inside its request.
func (s Service) suitsTransactions() bool { return s.Source.Load <= 2*time.Second && !s.missesFail() }

// keys gives few keys to a service whose misses all fail. With many cold keys, no cache could make it work.
func (d dice) keys(s Service) int {
	mostlyServed := s.StoredPercent >= 90 || s.Source.FastPercent >= 80
	if s.missesFail() && !mostlyServed {
		return d.count(10, 50)
	}
	if s.StoredPercent >= 90 {
		return d.count(150, 1500) // enough keys are left to load
	}
	return d.count(15, 1500)
}

func (d dice) addBatches(s *Service) {
	t := &s.Traffic
	switch percent := d.IntN(100); {
	case percent < 20:
		t.PagePercent = oneOf(d, 5, 20)
		t.PageSize = min(d.count(5, 25), s.Keys)
	case percent < 45:
		t.Jobs = d.count(1, 4)
		t.JobSize = min(oneOf(d, 50, 200, 500, 500), s.Keys)
		if d.chance(70) {
			t.JobDeadline = max(time.Second, d.multiple(s.longestLoad(), 2, 6))
		}
	}
}

// longestLoad is the usual duration of the largest batch.
func (s Service) longestLoad() time.Duration {
	rows := max(1, s.Traffic.PageSize, s.Traffic.JobSize)
	return s.Source.Load + time.Duration(rows-1)*s.Source.PerRow
}

func (d dice) ttl(s Service) time.Duration {
	if d.chance(50) {
		return 10 * time.Minute
	}
	return max(d.multiple(s.Traffic.Length, 0.15, 0.7), rounded(3*s.longestLoad()))
}

// addLimit sizes the source from a little below the peak of its demand to well above.
func (d dice) addLimit(s *Service) {
	if s.Transactions {
		return // each request already has its connection
	}
	source, queries := &s.Source, s.idealQueries()
	capacityFor := func(demand int) int { return max(2, int(math.Ceil(float64(demand)*d.factor(0.6, 3)))) }
	source.Limit = oneOf(d, Unlimited, Unlimited, Pool, Pool, Pool, RateWaits, RateRefuses, OncePerKey)
	switch source.Limit {
	case Pool:
		source.Capacity = capacityFor(peak(queries, func(q query) time.Duration { return q.takes }))
	case RateWaits, RateRefuses:
		source.Window = max(time.Second, source.Load)
		source.Capacity = capacityFor(peak(queries, func(query) time.Duration { return source.Window }))
	case OncePerKey:
		if s.Traffic.PageSize+s.Traffic.JobSize > 0 {
			source.Limit = Unlimited // such a source has no batch API
		}
	}
}

// placeEvent puts the event beside a request of the first half, so that it also meets traffic in bursts.
func (d dice) placeEvent(s *Service) {
	at := s.Requests[len(s.Requests)/10+d.IntN(len(s.Requests)*4/10)].At.Truncate(ms)
	switch s.Event.Kind {
	case SlowSource:
		lasts := d.multiple(s.Traffic.Length, 0.1, 0.3)
		s.Event = Event{Kind: SlowSource, At: at, Lasts: lasts, Factor: d.count(3, 20)}
	case RedisPause:
		if s.Traffic.Bursts > 0 {
			at -= at % s.Traffic.burstPeriod() // the start of the burst
		}
		s.Event = Event{Kind: RedisPause, At: at, Lasts: d.pause(s.Traffic.Deadline)}
	case KilledNode:
		if s.Nodes == 1 {
			s.Event = Event{}
			return
		}
		s.Event.At = at + (s.Source.Load / 2).Truncate(ms)
		d.avoidKilledNode(s)
	}
}

// pause often ends just before the deadline, where a reader must choose between Redis and the source.
func (d dice) pause(deadline time.Duration) time.Duration {
	const longest = 3 * time.Second
	if deadline != 0 && deadline <= longest && d.chance(70) {
		return d.multiple(deadline, 0.55, 0.9)
	}
	return d.duration(100*ms, longest)
}

func (d dice) avoidKilledNode(s *Service) {
	for i, r := range s.Requests {
		if r.Node == 0 && r.At >= s.Event.At {
			s.Requests[i].Node = 1 + d.IntN(s.Nodes-1)
		}
	}
}
