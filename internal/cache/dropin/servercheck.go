package dropin

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/localcache"
)

// A client library with its own connections can move to another primary while the tracked one keeps running. The
// watermark then says nothing about that client's data. So its reads need a second instant within their bound: the
// start of the last round trip in which the client itself reached the tracked server.

// A ServerCheck holds that instant for one client. Fills confirm it, and a check at each heartbeat covers a client that
// only hits.
type ServerCheck struct {
	confirmed atomic.Int64 // a localcache.Instant; every hit reads it

	cache    *Cache
	check    Check
	interval time.Duration
	wake     background.Signal

	mu      sync.Mutex
	running bool
	until   localcache.Instant // the checks end then
	doubts  int                // signs of a move that Server.Recheck has not dealt with
	since   localcache.Instant // when the last doubt ended; earlier round trips confirm nothing
	next    *round             // the check that readers wait for, until it begins
}

// A Check identifies the client's server in one round trip. gone means that the client is closed.
type Check func(context.Context) (tracked, gone bool)

// A round is a check that somebody waits for.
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

// NewServerCheck returns a server check that has confirmed nothing yet.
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

// Exempt lets L1 answer without confirmations. It is for a cluster, whose nodes redirect a client that is at the wrong
// one.
func (s *ServerCheck) Exempt() { s.confirmed.Store(forever) }

// Hit is Cache.HitValue for the checked client.
func (s *ServerCheck) Hit(ctx context.Context, key string) any {
	return s.cache.hitOfGet(ctx, key, s.confirmedAt())
}

// CheckAlways starts checks that go on without reads.
func (s *ServerCheck) CheckAlways() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.until = forever
	s.start()
}

// Checking reports whether the checks are running. Otherwise nothing is confirmed.
func (s *ServerCheck) Checking() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running
}

// Confirm records that a round trip of the client, which began at this instant, has reached the tracked server. It
// reports false if a doubt outweighs that.
func (s *ServerCheck) Confirm(began localcache.Instant) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.start()
	return s.confirm(began)
}

// confirm needs mu.
func (s *ServerCheck) confirm(began localcache.Instant) bool {
	counts := s.doubts == 0 && began >= s.since
	if counts {
		s.confirmed.Store(max(s.confirmed.Load(), int64(began)))
	}
	return counts
}

// Doubt records a sign that the client has moved. L1 stops answering it at once, and tracking follows if the address
// leads to another primary.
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

// request returns a check that has not begun yet, or nil if no check can confirm anything now.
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

// passes waits for a check until ctx ends. r may be nil.
func (r *round) passes(ctx context.Context) bool {
	if r == nil {
		return false
	}
	_ = background.Wait(ctx, r.done)
	select {
	case <-r.done: // also if ctx has ended meanwhile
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
	var rechecks background.Backoff // a client that stays on another server causes a doubt with each check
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
		case waiting != nil || s.confirmed.Load() <= int64(began.Add(-s.interval/2)):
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

// take returns the work for one turn of run. It fails the check that readers wait for, if there will be none.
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

// settle ends a number of doubts.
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

// withdraw drops a confirmation that is not later than an instant.
func (s *ServerCheck) withdraw(until localcache.Instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.since = max(s.since, until)
	if s.confirmed.Load() <= int64(until) {
		s.confirmed.Store(unconfirmed)
	}
}
