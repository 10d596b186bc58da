package readthrough

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// A state says what the driver of a flight is doing. docs/architecture.md draws the transitions.
type state uint8

const (
	fetching      state = iota
	queued              // for a worker, or for a slot of MaxConcurrentLoads
	awaitingLease       // of another node
	awaitingLoad        // of another flight of this node
	leasing
	loading
	storing
)

// progress is what the readers of a flight may know about it.
type progress struct {
	state state
	since localcache.Instant

	regroups bool // queued: it waits for other keys of its batch; see regroup.go

	keys   int    // loading, awaitingLease: in the loader call, or 0 for a write
	silent bool   // awaitingLease: the holder gives no sign of life
	dead   bool   // awaitingLease: it is silent, and not just of a release that gives none
	marker string // loading, storing: the flight's lease, if it has one
	loader *read  // loading: whose loader runs

	result  *outcome // storing: a value or an absence that the readers may already have
	validAt uint64   // storing: when the loader was called; see Pipeline.clock

	owner    *status // awaitingLoad: of the flight that loads
	entitled bool    // awaitingLoad: that load satisfies this flight's readers, even if Redis does not store it
}

// shouldHedge reports whether a reader of some keys that has used half its time should stop relying on the flight alone.
// A round trip is slow once it has taken patience.
func (p progress) shouldHedge(keys int, now localcache.Instant, hedgeDelay time.Duration) bool {
	switch p.state {
	case fetching, leasing, storing:
		return now.Sub(p.since) >= hedgeDelay
	case awaitingLease, loading:
		return p.silent || p.keys > keys
	}
	return false
}

// A status passes the progress of a flight from its driver to its readers.
type status struct {
	mu      sync.Mutex
	current progress
	changed chan struct{} // nil unless a reader watches
	hedge   *claim        // the last hedged load for one of its readers, or nil

	overwritten atomic.Bool // with NoMarkers: this node has written the key since the flight claimed its load
}

func (s *status) set(p progress) {
	p.since = localcache.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = p
	s.wakeLocked()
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
	if own.state != awaitingLoad {
		return own
	}
	awaited := own.owner.get()
	if !own.entitled {
		awaited.result = nil
	}
	return awaited
}

// whileAtLease calls do if the flight only waits for a load under a lease. The flight does not go on meanwhile.
func (s *status) whileAtLease(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.current
	atLease := p.state == awaitingLease
	if p.state == awaitingLoad {
		awaited := p.owner.get()
		atLease = awaited.state == loading && awaited.marker != ""
	}
	if atLease {
		do()
	}
}

func (s *status) lastHedge() *claim {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hedge
}

func (s *status) noteHedge(load *claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hedge = load
}
