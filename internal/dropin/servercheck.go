package dropin

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/ratelimit"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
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
	proofs   ratelimit.Limit // of NeedsProof

	mu      sync.Mutex
	running bool
	until   localcache.Instant // the periodic checks stop at this time, unless prolonged
	doubts  int                // signs of a failover that Server.Recheck has not examined yet
	since   localcache.Instant // round trips that began before this time confirm nothing
	next    *round             // the check that readers wait for, until it begins
	current *round             // the check in flight; a second one could hang too, and take another connection of the pool
	gone    bool               // a check has found the client closed, and run has not stopped yet
}

// A Check identifies the client's server in one round trip. gone means that the client is closed.
type Check func(context.Context) (tracked, gone bool)

// A round is one server check. Readers may wait for it.
type round struct {
	began   localcache.Instant
	done    chan struct{}
	tracked bool // set before done is closed
}

const (
	unconfirmed = math.MinInt64
	forever     = math.MaxInt64

	// checkingTime is how long the checks go on after the last fill or refused hit. An idle client then sends nothing.
	checkingTime = 10 * time.Minute

	// minCheckTimeout is go-redis's default ReadTimeout. A check needs a deadline, because a program that limits its
	// calls by their contexts may have turned that timeout off.
	minCheckTimeout = 5 * time.Second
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

// Hit is the fast path of Cache.LookupValue, for a GET with the default staleness bound. It returns nil unless the
// client has reached the tracked server within MaxStaleness. After nil, call LookupValue.
func (s *ServerCheck) Hit(ctx context.Context, key string) any {
	return s.cache.hitOfGet(ctx, key, s.confirmedAt())
}

// Query is like [Cache.Query], but its reads also require that the client has recently reached the tracked server.
func (s *ServerCheck) Query(ctx context.Context, bound time.Duration) Query {
	q := s.cache.Query(ctx, bound)
	q.ServerCheck = s
	return q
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

// NeedsProof reports whether a miss should identify its server even if it fills nothing. That is so if hits have ended
// only because a check is unanswered, as on a dead connection. It reports true at most once per heartbeat.
func (s *ServerCheck) NeedsProof() bool {
	if s.confirmedAt() >= localcache.Now().Add(-s.cache.staleness) {
		return false
	}
	s.mu.Lock()
	awaitsCheck := s.current != nil && s.doubts == 0
	s.mu.Unlock()
	return awaitsCheck && s.cache.Server().Shard.Live() && s.proofs.Allow(s.interval)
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
// request returns nil while a failover is suspected, while a check hangs, and after the node has closed.
func (s *ServerCheck) request() *round {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.start()
	hangs := s.current != nil && localcache.Now().Sub(s.current.began) >= s.cache.servers.RemoteTimeout
	if s.doubts > 0 || hangs || !s.running {
		return nil
	}
	if s.next == nil {
		s.next = newRound()
		s.wake.Give()
	}
	return s.next
}

func newRound() *round { return &round{done: make(chan struct{})} }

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

// run starts the checks until ctx ends, the client is closed, or nobody needs them. It never waits for a check, which
// may hang on a connection to a dead server. No fill can confirm the new server until run has settled the doubts.
func (s *ServerCheck) run(ctx context.Context) {
	var rechecks background.Backoff // limits rechecks while the client stays on another server
	tick := time.NewTicker(s.interval)
	defer tick.Stop()
	for {
		doubts, ended := s.take(ctx.Err() != nil)
		switch {
		case ended:
			return
		case doubts > 0:
			if rechecks.Wait(ctx) && s.cache.Server().Recheck(ctx) {
				s.settle(doubts)
			}
			continue
		}
		if r := s.begin(s.isDue(localcache.Now())); r != nil {
			go s.send(ctx, r)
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

// take returns the signs of a failover that run must examine, and whether run must end. In both cases no check will
// begin, so take fails the check that readers wait for.
func (s *ServerCheck) take(stop bool) (doubts int, ended bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ended = stop || s.gone || localcache.Now() > s.until
	if ended {
		s.running = false
		s.gone = false
		s.confirmed.Store(unconfirmed)
		s.cache.serverChecks.remove(s)
	}
	if s.next != nil && (ended || s.doubts > 0) {
		s.next.end(false)
		s.next = nil
	}
	return s.doubts, ended
}

// settle removes the signs of a failover (see Doubt) that Server.Recheck has examined. Only round trips that begin
// afterwards confirm the server.
func (s *ServerCheck) settle(doubts int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.doubts -= doubts
	s.since = localcache.Now()
}

// begin returns the check to send, if one is due or readers wait for one. It returns nil while a check is in flight.
func (s *ServerCheck) begin(due bool) *round {
	s.mu.Lock()
	defer s.mu.Unlock()
	wanted := due || s.next != nil
	if !wanted || s.current != nil {
		return nil
	}
	s.current, s.next = s.next, nil
	if s.current == nil {
		s.current = newRound()
	}
	s.current.began = localcache.Now()
	return s.current
}

// send makes a check, and records its result.
func (s *ServerCheck) send(ctx context.Context, r *round) {
	limited, cancel := context.WithTimeout(ctx, max(s.cache.servers.RemoteTimeout, minCheckTimeout))
	defer cancel()
	tracked, gone := s.check(limited)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = nil
	wanted := ctx.Err() == nil // false once the run that began the check has ended
	s.gone = wanted && gone
	confirmed := wanted && tracked && s.confirm(r.began)
	r.end(confirmed)
	missedTick := localcache.Now().Sub(r.began) >= s.interval
	if missedTick || s.next != nil {
		s.wake.Give()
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
