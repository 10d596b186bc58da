package service

import (
	"cmp"
	"slices"
	"time"
)

// partlySick returns a service in which one table, one tenant or one node hangs for a while. Each node has its own
// pool. The requests for the hanging keys occupy a part of that pool, so cache-aside can still serve the others.
func (d dice) partlySick(events ...EventKind) Service {
	s := Service{
		Nodes:         oneOf(d, 1, 1, 2, 3),
		RoundTrip:     d.duration(200*time.Microsecond, 2*ms),
		StoredPercent: oneOf(d, 0, 50),
		TTL:           oneOf(d, 10*time.Minute, d.duration(2*time.Second, 6*time.Second)),
		LoadTimeout:   oneOf(d, 5*time.Second, 30*time.Second),
		Source:        Source{Load: d.duration(2*ms, 20*ms), Spread: 0.2, Limit: NodePool, Capacity: d.count(4, 20)},
		Traffic: Traffic{
			Length:   d.duration(12*time.Second, 20*time.Second),
			Reads:    d.count(400, 700),
			Deadline: d.duration(200*ms, time.Second),
		},
		Event: Event{Kind: oneOf(d, events...)},
	}
	s.Event.At = d.multiple(s.Traffic.Length, 0.2, 0.3)
	s.Event.Lasts = d.multiple(s.Traffic.Length, 0.4, 0.7)
	if s.TTL < s.Traffic.Length && d.chance(50) {
		s.RefreshAhead = 0.5
	}
	if d.chance(25) {
		d.mixDeadlines(&s.Traffic, 1, 5)
	}
	if s.Event.Kind == SickNode {
		s.Nodes++
		s.Keys = d.count(30, 500)
		s.Traffic.Skewed = true
		s.Traffic.Writes, s.Traffic.WriteKind = d.count(s.Traffic.Reads/50, s.Traffic.Reads/8), Delete
		s.Requests = d.requests(s)
		return s
	}
	s.Keys = d.count(300, 5000)
	s.Requests = d.requests(s)
	if s.Event.Kind == HungTenant && d.chance(70) {
		s.MaxConcurrentLoads = s.Source.Capacity
	}
	d.addSickKeys(&s)
	return s
}

// newNode returns a service in which a new node replaces node 0 while a table is locked. The new node has never seen a
// load of that table succeed.
func (d dice) newNode() Service {
	s := d.partlySick(LockedTable)
	// The lock comes early, while most reads of the table are still misses.
	s.StoredPercent = 0
	s.Event.At = d.multiple(s.Traffic.Length, 0.05, 0.1)
	s.Event.Lasts = d.multiple(s.Traffic.Length, 0.7, 0.9)
	s.NewNodeAt = s.Event.At + d.multiple(s.Event.Lasts, 0.05, 0.3)
	for i, r := range s.Requests {
		if r.Node == 0 && r.At >= s.NewNodeAt {
			s.Requests[i].Node = s.Nodes
		}
	}
	s.Nodes++
	return s
}

// mixDeadlines lets from low to high percent of the reads have a long deadline, or none.
func (d dice) mixDeadlines(t *Traffic, low, high int) {
	t.PatientPercent = d.count(low, high)
	t.PatientDeadline = oneOf(d, 0, d.multiple(t.Deadline, 5, 30))
}

// addSickKeys adds the keys that will hang, and their reads.
func (d dice) addSickKeys(s *Service) {
	t := s.Traffic
	s.SickKeys = d.count(20, 300)
	occupied := d.factor(0.1, 0.4) * float64(s.Source.Capacity*s.Nodes) // connections, if every read hangs
	for range int(occupied * float64(t.Length) / float64(t.Deadline)) {
		s.Requests = append(s.Requests, Request{
			At: d.arrival(t), Node: d.IntN(s.Nodes), Kind: Get,
			Keys: []int{s.Keys + d.IntN(s.SickKeys)}, Deadline: d.readDeadline(t),
		})
	}
	s.Keys += s.SickKeys
	slices.SortStableFunc(s.Requests, func(a, b Request) int { return cmp.Compare(a.At, b.At) })
}

// IsSickKey reports whether a key belongs to the table or the tenant that hangs.
func (s Service) IsSickKey(key int) bool { return s.SickKeys > 0 && key >= s.Keys-s.SickKeys }

// IsHealthy reports whether a read needs only the healthy part of a sick service. That is another table, tenant or
// node, or a slow source after its recovery. It is false for all reads of a service without such a part.
func (s Service) IsHealthy(r Request) bool {
	switch e := s.Event; e.Kind {
	case LockedTable, HungTenant:
		return !slices.ContainsFunc(r.Keys, s.IsSickKey)
	case SickNode:
		return r.Node != 0
	case SlowSource:
		return s.Traffic.PatientPercent > 0 && r.At >= e.At+e.Lasts
	default:
		return false
	}
}
