package service

import (
	"cmp"
	"slices"
	"time"
)

const burstLength = 100 * ms

// requests draws the schedule from the service's traffic.
func (d dice) requests(s Service) []Request {
	t := s.Traffic
	var all []Request
	add := func(at time.Duration, kind Kind, keys []int, deadline time.Duration) {
		all = append(all, Request{At: at, Node: d.IntN(s.Nodes), Kind: kind, Keys: keys, Deadline: deadline})
	}
	for range t.Reads {
		if d.chance(t.PagePercent) {
			add(d.arrival(t), GetMany, d.neighbours(s, t.PageSize), d.readDeadline(t))
		} else {
			add(d.arrival(t), Get, d.neighbours(s, 1), d.readDeadline(t))
		}
	}
	if t.FanOut {
		all = onEveryNode(all, s.Nodes)
	}
	for job := range t.Jobs {
		period := t.Length / time.Duration(t.Jobs)
		add(time.Duration(job)*period+d.instant(period/4), GetMany, d.neighbours(s, t.JobSize), t.JobDeadline)
	}
	for range t.Writes {
		add(d.instant(t.Length), t.WriteKind, []int{d.IntN(s.Keys)}, t.writeDeadline())
	}
	slices.SortStableFunc(all, func(a, b Request) int { return cmp.Compare(a.At, b.At) })
	return all
}

func onEveryNode(requests []Request, nodes int) []Request {
	var all []Request
	for _, r := range requests {
		for node := range nodes {
			r.Node = node
			all = append(all, r)
		}
	}
	return all
}

func (d dice) readDeadline(t Traffic) time.Duration {
	if t.PatientPercent > 0 && d.chance(t.PatientPercent) {
		return t.PatientDeadline
	}
	return t.Deadline
}

func (t Traffic) writeDeadline() time.Duration {
	if t.WriteKind == Update {
		return t.Deadline
	}
	return 5 * time.Second
}

func (d dice) arrival(t Traffic) time.Duration {
	if t.Bursts == 0 {
		return d.instant(t.Length)
	}
	return time.Duration(d.IntN(t.Bursts))*t.burstPeriod() + d.instant(burstLength)
}

func (t Traffic) burstPeriod() time.Duration {
	return (t.Length / time.Duration(t.Bursts)).Truncate(ms)
}

// neighbours draws a key by popularity, and returns n consecutive keys from there on.
func (d dice) neighbours(s Service, n int) []int {
	position := d.Float64()
	if s.Traffic.Skewed {
		position = position * position * position
	}
	first := int(position * float64(s.Keys))
	keys := make([]int, n)
	for i := range keys {
		keys[i] = (first + i) % s.Keys
	}
	return keys
}
