package miss

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/reads/inflight"
	"github.com/go-nearcache/nearcache/localcache"
)

// A State says what a flight is doing. docs/design/architecture.md draws the transitions.
type State uint8

// These are the states.
const (
	Fetching      State = iota
	Queued              // waits for a worker of its read, or for a slot of MaxConcurrentLoads
	AwaitingLease       // waits for another node's lease to end
	AwaitingLoad        // waits for the load of another flight on this node
	Leasing
	Loading
	Storing
)

// Progress is what the waiting readers of a flight can see of it. Each field's comment begins with the states in which
// the field is set.
type Progress struct {
	State State
	Since localcache.Instant

	Lingers bool // Queued: the flight waits for other keys of its batch; see flight/batch_linger.go

	Keys       int                // Loading, AwaitingLease: the number of keys in the loader call, or 0 for a write
	Dead       bool               // AwaitingLease: the node that holds the lease sends no keepalive
	Lease      []byte             // AwaitingLease: the lease or write marker, or nil if it allows no ShortHedge
	LeaseSince localcache.Instant // AwaitingLease: when the flight began to wait for this lease
	Marker     string             // Loading, Storing: the flight's lease, if it has one
	Loader     ReadID             // Queued, Loading: the read whose loader is to run, or runs

	Result  *Outcome         // Storing: a value or not-found result that readers may take before Redis has it
	ValidAt uint64           // Storing: Board.Clock when the loader was called
	Storer  *inflight.Flight // Storing: the flight itself, which has loaded Result

	Owner        *Status // AwaitingLoad: the status of the flight that loads; Status.End clears it
	RecentEnough bool    // AwaitingLoad: that load is recent enough for this flight, even if Redis does not store it
}

// A Status passes the progress of a flight from the goroutine that drives it to the readers that wait for it.
type Status struct {
	mu       sync.Mutex
	current  Progress
	ended    bool
	changed  chan struct{} // nil unless a reader watches
	hedge    *Claim        // the last hedged load that a reader of the flight has started, or nil; End clears it
	cachedBy ReadID        // the reader whose hedged load L1 has cached for the flight, or 0

	Overwritten atomic.Bool // with NoMarkers: this node has written the key since the flight claimed its load
}

// Begin starts the state Fetching. Call it before another goroutine can see the status.
func (s *Status) Begin() { s.current.Since = localcache.Now() }

// Set changes the state, and wakes the readers. Only the driver calls it.
func (s *Status) Set(p Progress) {
	p.Since = localcache.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = p
	s.wakeLocked()
}

// End drops the pointers to other flights.
func (s *Status) End() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	s.current.Owner = nil
	s.hedge = nil
}

// Backdate makes the current state count as having begun earlier.
func (s *Status) Backdate(by time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current.Since = s.current.Since.Add(-by)
}

// Wake makes the readers look at the flight again.
func (s *Status) Wake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wakeLocked()
}

func (s *Status) wakeLocked() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// Get returns the progress.
func (s *Status) Get() Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

// Watch returns the progress, and a channel that its next change closes.
func (s *Status) Watch() (Progress, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.current, s.changed
}

// Effective returns the progress of the flight, or of the load that it waits for.
func (s *Status) Effective() Progress {
	own := s.Get()
	if own.Owner == nil {
		return own
	}
	awaited := own.Owner.Get()
	if !own.RecentEnough {
		awaited.Result = nil
	}
	return awaited
}

// WhileAtLease calls do if the flight is only waiting for another load that holds a lease. The flight cannot change its
// state while do runs, because do runs under mu.
func (s *Status) WhileAtLease(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.current
	atLease := p.State == AwaitingLease
	if p.Owner != nil {
		awaited := p.Owner.Get()
		atLease = awaited.State == Loading && awaited.Marker != ""
	}
	if atLease {
		do()
	}
}

// CacheWhileAtLease is WhileAtLease for caching the result of a reader's hedged load. It reports whether L1 took it.
func (s *Status) CacheWhileAtLease(reader ReadID, cache func() bool) (cached bool) {
	s.WhileAtLease(func() {
		cached = cache()
		if cached {
			s.cachedBy = reader
		}
	})
	return cached
}

// LastHedge returns the last hedged load that a reader of the flight has started, or nil.
func (s *Status) LastHedge() *Claim {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hedge
}

// HedgeCachedBy returns the reader whose hedged load L1 has cached for the flight, or 0.
func (s *Status) HedgeCachedBy() ReadID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cachedBy
}

// NoteHedge records a hedged load, or forgets the last one for nil. It does nothing after End.
func (s *Status) NoteHedge(load *Claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended {
		s.hedge = load
	}
}

// AwaitsRedis reports whether the flight waits for a round trip.
func (p Progress) AwaitsRedis() bool {
	return p.State == Fetching || p.State == Leasing || p.State == Storing
}
