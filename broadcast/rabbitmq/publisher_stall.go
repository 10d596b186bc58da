package rabbitmq

import (
	"sync"
	"time"
)

// This file detects a publishing connection that the broker has stopped answering.
//
// A channel registers with each quorum queue before its first message to that queue. If the queue's leader is on a
// frozen broker, the channel waits until the cluster declares that broker down, which takes a minute. The queue elects
// a new leader within seconds, and the AMQP heartbeats continue. So only a new connection ends the wait.
//
// An overloaded broker is slow to register too, and must be able to finish. So the timeout doubles for the connection
// that replaces a stalled one. Each exchange has its own queues, so a timely confirm resets the timeout only for its
// exchange.

// stallTimeout is how long a connection with unconfirmed messages may get no confirm before it is replaced.
const stallTimeout = 10 * time.Second

// silence measures how long a publishing connection has had unconfirmed messages without getting any confirm.
type silence struct {
	stalls int32 // how many connections in a row have stalled before this one

	mu         sync.Mutex
	unanswered map[string]int  // the number of unconfirmed messages by exchange; zero counts are deleted
	timely     map[string]bool // the exchanges that have had a confirm within stallTimeout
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

// stalled reports whether the wait for a confirm has exceeded its timeout, which is stallTimeout doubled doublings
// times.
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

// dropIfStalled closes a connection on which confirms have stopped, so that the next message reconnects. It keeps a
// connection that the broker has blocked for a memory or disk alarm.
func (l *link) dropIfStalled() {
	doublings, stalled := l.silence.stalled()
	if stalled && l.blocked.Load() == nil && l.conn.dead.CompareAndSwap(false, true) {
		l.publisher.stalls.Store(doublings + 1)
		l.conn.kill()
	}
}
