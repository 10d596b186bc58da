package readthrough

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/localcache"
)

// A state says what a flight is doing. docs/design/architecture.md draws the transitions.
type state uint8

const (
	fetching      state = iota
	queued              // waits for a worker of its read, or for a slot of MaxConcurrentLoads
	awaitingLease       // waits for another node's lease to end
	awaitingLoad        // waits for the load of another flight on this node
	leasing
	loading
	storing
)

// progress is what the waiting readers of a flight can see of it. Each field's comment begins with the states in which
// the field is set.
type progress struct {
	state state
	since localcache.Instant

	lingers bool // queued: the flight waits for other keys of its batch; see batch_linger.go

	keys       int                // loading, awaitingLease: the number of keys in the loader call, or 0 for a write
	dead       bool               // awaitingLease: the node that holds the lease sends no keepalive
	lease      []byte             // awaitingLease: the lease or write marker, or nil if it allows no shortHedge
	leaseSince localcache.Instant // awaitingLease: when the flight began to wait for this lease
	marker     string             // loading, storing: the flight's lease, if it has one
	loader     readID             // queued, loading: the read whose loader is to run, or runs

	result  *outcome         // storing: a value or not-found result that readers may take before Redis has it
	validAt uint64           // storing: Board.clock when the loader was called
	storer  *inflight.Flight // storing: the flight itself, which has loaded result

	owner        *status // awaitingLoad: the status of the flight that loads; status.end clears it
	recentEnough bool    // awaitingLoad: that load is recent enough for this flight, even if Redis does not store it
}

// A status passes the progress of a flight from the goroutine that drives it to the readers that wait for it.
type status struct {
	mu       sync.Mutex
	current  progress
	ended    bool
	changed  chan struct{} // nil unless a reader watches
	hedge    *claim        // the last hedged load that a reader of the flight has started, or nil; end clears it
	cachedBy readID        // the reader whose hedged load L1 has cached for the flight, or 0: see cacheHedge

	overwritten atomic.Bool // with NoMarkers: this node has written the key since the flight claimed its load
}

// begin starts the state fetching. Call it before another goroutine can see the status.
func (s *status) begin() { s.current.since = localcache.Now() }

// set changes the state, and wakes the readers. Only the driver calls it.
func (s *status) set(p progress) {
	p.since = localcache.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = p
	s.wakeLocked()
}

// end drops the pointers to other flights.
func (s *status) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	s.current.owner = nil
	s.hedge = nil
}

// backdate makes the current state count as having begun earlier.
func (s *status) backdate(by time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current.since = s.current.since.Add(-by)
}

// wake makes the readers look at the flight again.
func (s *status) wake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wakeLocked()
}

func (s *status) wakeLocked() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

func (s *status) get() progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

// watch returns the progress, and a channel that its next change closes.
func (s *status) watch() (progress, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.current, s.changed
}

// effective returns the progress of the flight, or of the load that it waits for.
func (s *status) effective() progress {
	own := s.get()
	if own.owner == nil {
		return own
	}
	awaited := own.owner.get()
	if !own.recentEnough {
		awaited.result = nil
	}
	return awaited
}

// whileAtLease calls do if the flight is only waiting for another load that holds a lease. The flight cannot change its
// state while do runs, because do runs under mu.
func (s *status) whileAtLease(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.current
	atLease := p.state == awaitingLease
	if p.owner != nil {
		awaited := p.owner.get()
		atLease = awaited.state == loading && awaited.marker != ""
	}
	if atLease {
		do()
	}
}

// cacheWhileAtLease is whileAtLease for caching the result of a reader's hedged load. It reports whether L1 took it.
func (s *status) cacheWhileAtLease(reader readID, cache func() bool) (cached bool) {
	s.whileAtLease(func() {
		cached = cache()
		if cached {
			s.cachedBy = reader
		}
	})
	return cached
}

func (s *status) lastHedge() *claim {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hedge
}

func (s *status) hedgeCachedBy() readID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cachedBy
}

func (s *status) noteHedge(load *claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended {
		s.hedge = load
	}
}

func (p progress) awaitsRedis() bool {
	return p.state == fetching || p.state == leasing || p.state == storing
}
