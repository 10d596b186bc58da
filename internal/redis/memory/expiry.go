package memory

import (
	"container/heap"
	"time"
	"weak"
)

// expiries is a heap of the items that have an end.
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

// setEnd changes when an item expires. 0 is never. The caller holds s.mu.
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

// setAlarm holds the server only weakly, so a server without users is collected whatever its TTLs are.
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

// expireBatch limits how long expiries hold up commands.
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
