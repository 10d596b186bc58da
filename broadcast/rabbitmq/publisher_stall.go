package rabbitmq

import (
	"sync"
	"time"
)

// A channel registers with each quorum queue before its first message. If the queue's leader is on a frozen broker,
// the channel waits until the cluster gives that broker up, which takes a minute. The queue has a new leader within
// seconds, and the connection's heartbeats go on. So only a new connection ends the wait.

// stallTimeout is how long a link may owe answers without giving any.
const stallTimeout = 10 * time.Second

// silence measures how long the broker has answered none of a link's publications.
type silence struct {
	mu         sync.Mutex
	unanswered int
	since      time.Time
}

func (s *silence) ask() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unanswered == 0 {
		s.since = time.Now()
	}
	s.unanswered++
}

func (s *silence) answer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unanswered--
	s.since = time.Now()
}

func (s *silence) exceeds(limit time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unanswered > 0 && time.Since(s.since) >= limit
}

// dropIfStalled closes a link that the broker no longer answers, unless an alarm explains that. The timeout doubles
// each time, because an overloaded broker must be able to finish the registrations.
func (l *link) dropIfStalled() {
	timeout := stallTimeout << min(l.publisher.stalls.Load(), maxLate)
	stalled := l.blocked.Load() == nil && l.silence.exceeds(timeout)
	if stalled && l.conn.dead.CompareAndSwap(false, true) {
		l.publisher.stalls.Add(1)
		l.conn.kill()
	}
}
