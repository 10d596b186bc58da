package memoryredis

import (
	"container/list"
	"time"
)

// A place is where an item is.
type place struct {
	database int
	key      string
}

type item struct {
	place
	value string
	ends  int64 // in milliseconds since 1970; 0 if it has no end

	slot int           // in Server.slots
	rank int           // in Server.expiries, if it has an end
	use  *list.Element // in Server.byUse
}

// The callers of the methods below hold s.mu.

// get returns the value of a key, and counts as a use of it.
func (s *Server) get(p place) (value string, ok bool) {
	if i := s.find(p); i != nil {
		s.byUse.MoveToBack(i.use)
		return i.value, true
	}
	return "", false
}

// find returns nil for an item that has ended, although its timer may be late.
func (s *Server) find(p place) *item {
	i := s.keys[p]
	if i != nil && i.ends != 0 && now() >= i.ends {
		s.removeExpired(p)
		return nil
	}
	return i
}

// now is the clock by which keys end.
func now() int64 { return time.Now().UnixMilli() }

// set stores a value. Without an end it stays.
func (s *Server) set(p place, value string, ends int64) {
	i := s.keys[p]
	if i == nil {
		i = s.add(p)
	}
	s.bytes += int64(len(value) - len(i.value))
	i.value = value
	s.byUse.MoveToBack(i.use)
	s.setEnd(i, ends)
	s.changes++
	s.changed(p.key)
	s.makeRoom()
}

// add enters an empty item into the indexes.
func (s *Server) add(p place) *item {
	i := &item{place: p, slot: len(s.slots)}
	if last := len(s.freeSlots) - 1; last >= 0 {
		i.slot, s.freeSlots = s.freeSlots[last], s.freeSlots[:last]
		s.slots[i.slot] = i
	} else {
		s.slots = append(s.slots, i)
	}
	i.use = s.byUse.PushBack(i)
	s.keys[p] = i
	s.bytes += sizeOf(p.key, "")
	return i
}

// remove reports whether there was something.
func (s *Server) remove(p place) bool {
	i := s.keys[p]
	if i == nil {
		return false
	}
	s.drop(i)
	s.changed(p.key)
	return true
}

// drop removes an item without a push.
func (s *Server) drop(i *item) {
	s.setEnd(i, 0)
	s.slots[i.slot] = nil
	s.freeSlots = append(s.freeSlots, i.slot)
	s.byUse.Remove(i.use)
	delete(s.keys, i.place)
	s.bytes -= sizeOf(i.key, i.value)
	s.changes++
}

// removeExpired counts an expiry, which Redis does not count as a change.
func (s *Server) removeExpired(p place) {
	s.remove(p)
	s.changes--
	s.expired++
}

// What stands for the life of a key that does not exist, and of one without an end.
const (
	absent  = -2
	endless = -1
)

// left returns the milliseconds that a key lives.
func (s *Server) left(p place) int64 {
	switch i := s.find(p); {
	case i == nil:
		return absent
	case i.ends == 0:
		return endless
	default:
		return i.ends - now()
	}
}

// expire gives a key another end. It reports whether there is such a key.
func (s *Server) expire(p place, ends int64) bool {
	i := s.find(p)
	switch {
	case i == nil:
		return false
	case ends != 0 && now() >= ends:
		return s.remove(p)
	}
	s.set(p, i.value, ends)
	return true
}

// flush forgets everything, or one database.
func (s *Server) flush(concerns func(place) bool) {
	for p, i := range s.keys {
		if concerns(p) {
			s.drop(i)
		}
	}
	s.flushed()
}
