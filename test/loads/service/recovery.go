package service

import "time"

// SettledAt returns when the service should have recovered from its event. It reports false if there is no event, if
// the event is permanent, or if less than a fifth of the traffic is left by then.
func (s Service) SettledAt() (time.Duration, bool) {
	e := s.Event
	if e.Kind == NoEvent || e.Kind == KilledNode {
		return 0, false
	}
	slowestLoad := time.Duration(max(1, e.Factor)) * s.longestLoad()
	settled := e.At + e.Lasts + max(3*time.Second, 3*e.Lasts, 2*slowestLoad)
	return settled, settled <= s.Traffic.Length*4/5
}

// WithoutEvent returns a service with the same caches and requests, which nothing disturbs.
func (s Service) WithoutEvent() Service {
	if s.Event.Kind == LockedTable {
		s.Event.Lasts = 0 // the kind gives the service its second cache
	} else {
		s.Event = Event{}
	}
	return s
}
