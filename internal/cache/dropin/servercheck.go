package dropin

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/localcache"
)

// go-redis has its own connections, and can move to another primary while the tracked server keeps running. The
// tracking connection then says nothing about the data that go-redis reads. So a hit has a second condition: within the
// staleness bound, go-redis itself must have begun a round trip that reached the tracked server.

// A ServerCheck records when one go-redis client last reached the tracked server. Each fill updates that time. A
// periodic check updates it for a client whose reads all hit.
type ServerCheck struct {
	confirmed atomic.Int64 // that time, as a localcache.Instant; every hit reads it

	cache    *Cache
	check    Check
	interval time.Duration
	wake     background.Signal

	mu      sync.Mutex
	running bool
	until   localcache.Instant // the periodic checks stop at this time, unless prolonged
	doubts  int                // signs of a failover that Server.Recheck has not examined yet
	since   localcache.Instant // round trips that began before this time confirm nothing
	next    *round             // the check that readers wait for, until it begins
}

// A Check identifies the client's server in one round trip. gone means that the client is closed.
type Check func(context.Context) (tracked, gone bool)

// A round is one server check that readers wait for.
type round struct {
	done    chan struct{}
	tracked bool // set before done is closed
}

const (
	unconfirmed = math.MinInt64
	forever     = math.MaxInt64

	// checkingTime is how long the checks go on after the last fill or refused hit. An idle client then sends nothing.
	checkingTime = 10 * time.Minute
)

// NewServerCheck returns the server check of one client. L1 does not answer the client before the first confirmation.
func (c *Cache) NewServerCheck(check Check) *ServerCheck {
	s := &ServerCheck{
		cache:    c,
		check:    check,
		interval: c.servers.Heartbeat,
		wake:     background.NewSignal(),
		until:    math.MinInt64,
		since:    math.MinInt64,
	}
	s.confirmed.Store(unconfirmed)
	return s
}

// Exempt lets L1 answer the client without server checks. It is for a cluster client, which a node redirects if the
// client has reached the wrong node.
func (s *ServerCheck) Exempt() { s.confirmed.Store(forever) }

// Hit is Cache.HitValue, but returns nil unless the client has reached the tracked server within MaxStaleness.
func (s *ServerCheck) Hit(ctx context.Context, key string) any {
	return s.cache.hitOfGet(ctx, key, s.confirmedAt())
}

// CheckAlways starts the periodic checks, and keeps them running even while the client is idle.
func (s *ServerCheck) CheckAlways() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.until = forever
	s.start()
}

// Checking reports whether the periodic checks are running. While they are not, the client has no confirmation.
func (s *ServerCheck) Checking() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running
}

// Confirm records that a round trip of the client has reached the tracked server. began is the start of the round trip.
// Confirm reports false if a failover is suspected, or was still suspected at that start.
func (s *ServerCheck) Confirm(began localcache.Instant) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.start()
	return s.confirm(began)
}

// confirm is Confirm without starting the checks. The caller holds mu.
func (s *ServerCheck) confirm(began localcache.Instant) bool {
	counts := s.doubts == 0 && began >= s.since
	if counts {
		s.confirmed.Store(max(s.confirmed.Load(), int64(began)))
	}
	return counts
}

// Doubt records a sign that the client has moved to another server. L1 stops answering the client at once. The tracking
// connection moves too if its address now leads to another primary.
func (s *ServerCheck) Doubt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.doubts++
	s.confirmed.Store(unconfirmed)
	s.start()
	s.wake.Give()
}

// start starts or prolongs the checks. The caller holds mu.
func (s *ServerCheck) start() {
	s.until = max(s.until, localcache.Now().Add(checkingTime))
	if !s.running {
		s.running = s.cache.serverChecks.start(s)
	}
}

// request schedules an immediate check, and returns it. Concurrent callers share a check that has not begun yet.
// request returns nil while a failover is suspected, and after the node has closed.
func (s *ServerCheck) request() *round {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.start()
	if s.doubts > 0 || !s.running {
		return nil
	}
	if s.next == nil {
		s.next = &round{done: make(chan struct{})}
		s.wake.Give()
	}
	return s.next
}

func (r *round) end(tracked bool) {
	r.tracked = tracked
	close(r.done)
}

// passes waits for a check until ctx ends, and reports whether it has reached the tracked server. It reports false for
// a nil r.
func (r *round) passes(ctx context.Context) bool {
	if r == nil {
		return false
	}
	_ = background.Wait(ctx, r.done)
	select {
	case <-r.done: // a finished check counts even if ctx has ended too
		return r.tracked
	default:
		return false
	}
}

// confirmedAt returns when the client last reached the tracked server, or unconfirmed.
func (s *ServerCheck) confirmedAt() localcache.Instant { return localcache.Instant(s.confirmed.Load()) }

// keepRunning starts or prolongs the checks, and reports whether the client may have moved.
func (s *ServerCheck) keepRunning() (inDoubt bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.start()
	return s.doubts > 0
}

// run makes the checks until ctx ends, the client is closed, or nobody needs them.
func (s *ServerCheck) run(ctx context.Context) {
	var rechecks background.Backoff // limits rechecks while the client stays on another server
	tick := time.NewTicker(s.interval)
	defer tick.Stop()
	for gone := false; ; {
		doubts, waiting, ended := s.take(gone || ctx.Err() != nil)
		began := localcache.Now()
		switch {
		case ended:
			return
		case doubts > 0:
			if rechecks.Wait(ctx) && s.cache.Server().Recheck(ctx) {
				s.settle(doubts)
			}
			continue
		case waiting != nil || s.isDue(began):
			var tracked bool
			tracked, gone = s.check(ctx)
			s.finish(waiting, began, tracked)
		}
		select {
		case <-tick.C:
			rechecks.Reset()
		case <-s.wake:
		case <-ctx.Done():
		}
	}
}

// isDue reports whether the client needs a periodic check. It needs none while L1 cannot answer anyway. In an outage,
// the failed dials of a check would count against the program's pool. After PoolSize of those, go-redis fails commands
// without dialing, for up to a second longer than the outage.
func (s *ServerCheck) isDue(now localcache.Instant) bool {
	server := s.cache.Server()
	mayHit := server.Shard.Live() || server.Degraded() || s.cache.reader.OnDisconnect == readpolicy.ServeStale
	return mayHit && s.confirmedAt() <= now.Add(-s.interval/2)
}

// take returns the work for one iteration of run: signs of a failover to examine, or a server check that readers wait
// for. If no check will run, it fails the waiting readers' check.
func (s *ServerCheck) take(stop bool) (doubts int, waiting *round, ended bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting, s.next = s.next, nil
	ended = stop || localcache.Now() > s.until
	if ended {
		s.running = false
		s.confirmed.Store(unconfirmed)
		s.cache.serverChecks.remove(s)
	}
	if waiting != nil && (ended || s.doubts > 0) {
		waiting.end(false)
		waiting = nil
	}
	return s.doubts, waiting, ended
}

// settle removes the signs of a failover (see Doubt) that Server.Recheck has examined. Only round trips that begin
// afterwards confirm the server.
func (s *ServerCheck) settle(doubts int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.doubts -= doubts
	s.since = localcache.Now()
}

// finish records the result of a check. waiting may be nil.
func (s *ServerCheck) finish(waiting *round, began localcache.Instant, tracked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	tracked = tracked && s.confirm(began)
	if waiting != nil {
		waiting.end(tracked)
	}
}

// withdraw discards the last confirmation unless it is later than until. The client then needs a new one to get hits.
func (s *ServerCheck) withdraw(until localcache.Instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.since = max(s.since, until)
	if s.confirmed.Load() <= int64(until) {
		s.confirmed.Store(unconfirmed)
	}
}
