package memory

import (
	"container/heap"
	"time"
	"weak"
)

// expiries is a min-heap of the items that have a TTL, ordered by expiry time.
type expiries []*item

func (e expiries) Len() int           { return len(e) }
func (e expiries) Less(a, b int) bool { return e[a].ends < e[b].ends }

func (e expiries) Swap(a, b int) {
	e[a], e[b] = e[b], e[a]
	e[a].rank, e[b].rank = a, b
}

func (e *expiries) Push(added any) {
	i := added.(*item)
	i.rank = len(*e)
	*e = append(*e, i)
}

func (e *expiries) Pop() any {
	last := len(*e) - 1
	i := (*e)[last]
	(*e)[last], *e = nil, (*e)[:last]
	return i
}

// setEnd sets an item's expiry time, in Unix milliseconds. 0 means no TTL. The caller holds s.mu.
func (s *Server) setEnd(i *item, ends int64) {
	if i.ends != 0 {
		heap.Remove(&s.expiries, i.rank)
	}
	i.ends = ends
	if ends == 0 {
		return
	}
	heap.Push(&s.expiries, i)
	if s.expiries[0] == i {
		s.setAlarm(ends)
	}
}

// setAlarm schedules expireDue for a time in Unix milliseconds. The timer has only a weak pointer to the server.
// Otherwise a long TTL would keep an unused server from being garbage collected.
func (s *Server) setAlarm(at int64) {
	wait := time.Until(time.UnixMilli(at))
	if s.alarm != nil {
		s.alarm.Reset(wait)
		return
	}
	server := weak.Make(s)
	s.alarm = time.AfterFunc(wait, func() {
		if s := server.Value(); s != nil {
			s.expireDue()
		}
	})
}

// expireBatch is the most keys that expireDue removes under one lock, so that a mass expiry does not block commands.
const expireBatch = 1000

func (s *Server) expireDue() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n := 0; len(s.expiries) > 0; n++ {
		first := s.expiries[0]
		if first.ends > now() || n == expireBatch {
			s.setAlarm(first.ends)
			return
		}
		s.removeExpired(first.place)
	}
}
