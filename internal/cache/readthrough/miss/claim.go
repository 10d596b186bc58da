package miss

import (
	"github.com/go-nearcache/nearcache/internal/reads/inflight"
	"github.com/go-nearcache/nearcache/localcache"
)

// A SharedResult is the result that a load passes to the other flights of its key that waited for it.
type SharedResult struct {
	Outcome Outcome

	// ValidAt is the Board.Clock at which the result was known to be current. The result answers the flights that
	// began earlier, so 0 answers no flight. A later flight could miss a write:
	//
	//  1. The loader reads v1.
	//  2. A writer commits v2, and deletes the key.
	//  3. A new flight begins, and waits for the running load. Its reader must not get v1.
	//
	// So ValidAt is when the loader was called. If the lease still stands at the end, nobody has written the key, and
	// ValidAt is the end of the load.
	ValidAt uint64

	// Expires is when the value's TTL ends, or 0. Only a client without Redis sets it. There, readers can go on joining
	// a flight that waits for MaxConcurrentLoads, and could otherwise get a result that expired long ago.
	Expires localcache.Instant

	Unleased  bool
	Discarded bool         // the load was cancelled, so it has no result
	Created   *StoredValue // with NoMarkers: the value that the load has stored in Redis, or nil

	// These are set when the load is claimed, and never cleared. Only running flights point to another flight's claim.
	Status *Status          // the status of the flight that loads
	Call   *inflight.Flight // identifies the loader call, by its first flight
}

// Expired reports whether the value's TTL has ended.
func (r *SharedResult) Expired() bool { return r.Expires != 0 && localcache.Now() >= r.Expires }

// A Claim is the right to load a key in this process.
type Claim = inflight.Load[SharedResult]

// ResultIfEnded returns the result of a load, or nil if the load is nil or still runs.
func ResultIfEnded(load *Claim) *SharedResult {
	if load == nil {
		return nil
	}
	select {
	case <-load.Done:
		return &load.Result
	default:
		return nil
	}
}

// A StoredValue is a value that a load has stored in Redis under Config.NoMarkers.
type StoredValue struct {
	Data  []byte
	Began localcache.Instant // when the load began
}

// MarkOverwritten tells a running load that this node has written its key. The load may be nil.
func MarkOverwritten(load *Claim) {
	if load != nil {
		load.Result.Status.Overwritten.Store(true)
	}
}
