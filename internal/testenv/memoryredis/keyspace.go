package memoryredis

import "time"

// A place is where an item is.
type place struct {
	database int
	key      string
}

type item struct {
	value string
	ends  int64 // in milliseconds since 1970; 0 if it has no end
	timer *time.Timer
}

func (i *item) stop() {
	if i.timer != nil {
		i.timer.Stop()
	}
}

// The callers of the methods below hold s.mu.

// get returns the value of a key.
func (s *Server) get(p place) (value string, ok bool) {
	if i := s.find(p); i != nil {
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
	if old := s.keys[p]; old != nil {
		old.stop()
	}
	i := &item{value: value, ends: ends}
	if ends != 0 {
		i.timer = time.AfterFunc(time.Until(time.UnixMilli(ends)), func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.keys[p] == i {
				s.removeExpired(p)
			}
		})
	}
	s.keys[p] = i
	s.changes++
	s.changed(p.key)
}

// remove reports whether there was something.
func (s *Server) remove(p place) bool {
	i := s.keys[p]
	if i == nil {
		return false
	}
	i.stop()
	delete(s.keys, p)
	s.changes++
	s.changed(p.key)
	return true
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
			i.stop()
			delete(s.keys, p)
			s.changes++
		}
	}
	s.flushed()
}
