package memory

import (
	"container/list"
	"slices"
	"time"
)

// A place identifies an item by its database number and its key.
type place struct {
	database int
	key      string
}

type item struct {
	place
	value string
	ends  int64 // the expiry time in Unix milliseconds; 0 without a TTL

	slot int           // the item's index in Server.slots
	rank int           // the item's index in Server.expiries, if it has a TTL
	use  *list.Element // the item's element in its LRU list; nil if Keep exempts it from eviction
}

// The callers of the methods below hold s.mu.

// get returns the value of a key, and marks the key as recently used.
func (s *Server) get(p place) (value string, ok bool) {
	if i := s.find(p); i != nil {
		if i.use != nil {
			s.evictionQueue(i).MoveToBack(i.use)
		}
		return i.value, true
	}
	return "", false
}

// find returns a key's item, or nil. It removes an expired item itself, because the expiry timer may be late.
func (s *Server) find(p place) *item {
	i := s.keys[p]
	if i != nil && i.ends != 0 && now() >= i.ends {
		s.removeExpired(p)
		return nil
	}
	return i
}

// now returns the time in Unix milliseconds, the unit of expiry times.
func now() int64 { return time.Now().UnixMilli() }

// set stores a value, and invalidates the key for tracking clients. ends is the expiry time, or 0 for no TTL.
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
	s.replication.advance()
	s.changed(p.key)
	s.makeRoom(i)
}

// add creates an item without a value, and inserts it into s.keys and s.slots.
func (s *Server) add(p place) *item {
	i := &item{place: p, slot: len(s.slots)}
	s.slots = append(s.slots, i)
	s.keys[p] = i
	s.mostKeys = max(s.mostKeys, len(s.keys))
	return i
}

// remove deletes a key, and invalidates it for tracking clients. It reports whether the key existed.
func (s *Server) remove(p place) bool {
	i := s.keys[p]
	if i == nil {
		return false
	}
	s.drop(i)
	s.changed(p.key)
	return true
}

// drop deletes an item without sending an invalidation.
func (s *Server) drop(i *item) {
	s.discharge(i)
	s.setEnd(i, 0)
	last := len(s.slots) - 1
	moved := s.slots[last]
	moved.slot, s.slots[i.slot] = i.slot, moved
	s.slots[last], s.slots = nil, s.slots[:last]
	delete(s.keys, i.place)
	s.changes++
	s.replication.advance()
	if len(s.keys) < s.mostKeys/2 {
		s.shrinkIndexes()
	}
}

// shrinkIndexes rebuilds the indexes, because Go's maps and slices never shrink. Otherwise, after a few large items
// have evicted many small ones, the oversized indexes would take memory that maxmemory does not count.
func (s *Server) shrinkIndexes() {
	s.slots, s.expiries = slices.Clone(s.slots), slices.Clone(s.expiries)
	s.keys = make(map[place]*item, len(s.slots))
	for _, i := range s.slots {
		s.keys[i.place] = i
	}
	s.mostKeys = len(s.keys)
}

// removeExpired deletes an expired key. As in Redis, INFO does not count that as a change.
func (s *Server) removeExpired(p place) {
	s.remove(p)
	s.changes--
}

// The replies of PTTL for a key that does not exist, and for a key without a TTL.
const (
	absent  = -2
	endless = -1
)

// left returns a key's remaining TTL in milliseconds, as PTTL does: -2 for a missing key, and -1 without a TTL.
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

// expire sets a key's expiry time: 0 removes the TTL, and a past time deletes the key. It reports whether the key
// existed.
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

// flush deletes the items that concerns selects, for FLUSHALL or FLUSHDB, and notifies all tracking clients.
func (s *Server) flush(concerns func(place) bool) {
	for _, i := range slices.Clone(s.slots) {
		if concerns(i.place) {
			s.drop(i)
		}
	}
	s.flushed()
}
