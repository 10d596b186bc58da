package rabbitmq

import (
	"sync"
	"time"
)

// A channel registers with each quorum queue before its first message. If the queue's leader is on a frozen broker,
// the channel waits until the cluster gives that broker up, which takes a minute. The queue has a new leader within
// seconds, and the connection's heartbeats go on. So only a new connection ends the wait.
//
// An overloaded broker must be able to finish the registrations too. So the timeout doubles for the link that replaces
// a stalled one. Each exchange has its own queues, so a timely answer restores the timeout only for its exchange.

// stallTimeout is how long a link may owe answers without giving any.
const stallTimeout = 10 * time.Second

// silence measures how long the broker has answered none of a link's publications.
type silence struct {
	stalls int32 // of the links before this one, in a row

	mu         sync.Mutex
	unanswered map[string]int  // by exchange, without zeros
	timely     map[string]bool // the exchanges that have answered within stallTimeout
	since      time.Time
}

func newSilence(stalls int32) *silence {
	return &silence{stalls: stalls, unanswered: make(map[string]int), timely: make(map[string]bool)}
}

func (s *silence) ask(exchange string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unanswered) == 0 {
		s.since = time.Now()
	}
	s.unanswered[exchange]++
}

func (s *silence) answer(exchange string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unanswered[exchange]--
	if s.unanswered[exchange] == 0 {
		delete(s.unanswered, exchange)
	}
	if time.Since(s.since) < stallTimeout {
		s.timely[exchange] = true
	}
	s.since = time.Now()
}

// stalled reports whether the silence has exceeded its timeout, and how often that timeout was doubled.
func (s *silence) stalled() (doublings int32, stalled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for exchange := range s.unanswered {
		if !s.timely[exchange] {
			doublings = min(s.stalls, maxLate)
		}
	}
	return doublings, len(s.unanswered) > 0 && time.Since(s.since) >= stallTimeout<<doublings
}

// dropIfStalled closes a link that the broker no longer answers, unless an alarm explains that.
func (l *link) dropIfStalled() {
	doublings, stalled := l.silence.stalled()
	if stalled && l.blocked.Load() == nil && l.conn.dead.CompareAndSwap(false, true) {
		l.publisher.stalls.Store(doublings + 1)
		l.conn.kill()
	}
}
