package memory

import (
	"container/list"
	"slices"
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
	use  *list.Element // in its eviction queue; nil if the item is kept
}

// The callers of the methods below hold s.mu.

// get returns the value of a key, and counts as a use of it.
func (s *Server) get(p place) (value string, ok bool) {
	if i := s.find(p); i != nil {
		if i.use != nil {
			s.evictionQueue(i).MoveToBack(i.use)
		}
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
	} else {
		s.discharge(i)
	}
	i.value = value
	s.setEnd(i, ends)
	s.charge(i)
	s.changes++
	s.changed(p.key)
	s.makeRoom(i)
}

// add enters an empty item into the indexes.
func (s *Server) add(p place) *item {
	i := &item{place: p, slot: len(s.slots)}
	s.slots = append(s.slots, i)
	s.keys[p] = i
	s.mostKeys = max(s.mostKeys, len(s.keys))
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
	s.discharge(i)
	s.setEnd(i, 0)
	last := len(s.slots) - 1
	moved := s.slots[last]
	moved.slot, s.slots[i.slot] = i.slot, moved
	s.slots[last], s.slots = nil, s.slots[:last]
	delete(s.keys, i.place)
	s.changes++
	if len(s.keys) < s.mostKeys/2 {
		s.shrinkIndexes()
	}
}

// shrinkIndexes frees the room of removed keys. Maps and slices keep their largest size, so the indexes of many small
// items would stay beside the few large ones that have replaced them.
func (s *Server) shrinkIndexes() {
	s.slots, s.expiries = slices.Clone(s.slots), slices.Clone(s.expiries)
	s.keys = make(map[place]*item, len(s.slots))
	for _, i := range s.slots {
		s.keys[i.place] = i
	}
	s.mostKeys = len(s.keys)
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
	for _, i := range slices.Clone(s.slots) {
		if concerns(i.place) {
			s.drop(i)
		}
	}
	s.flushed()
}
