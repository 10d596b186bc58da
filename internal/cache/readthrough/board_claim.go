package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/localcache"
)

// A sharedResult is the result that a load passes to the other flights of its key that waited for it.
type sharedResult struct {
	outcome outcome

	// validAt is the Board.clock at which the result was known to be current. The result answers the flights that
	// began earlier, so 0 answers no flight. A later flight could miss a write:
	//
	//  1. The loader reads v1.
	//  2. A writer commits v2, and deletes the key.
	//  3. A new flight begins, and waits for the running load. Its reader must not get v1.
	//
	// So validAt is when the loader was called. If the lease still stands at the end, nobody has written the key, and
	// validAt is the end of the load.
	validAt uint64

	// expires is when the value's TTL ends, or 0. Only a client without Redis sets it. There, readers can go on joining
	// a flight that waits for MaxConcurrentLoads, and could otherwise get a result that expired long ago.
	expires localcache.Instant

	unleased  bool
	discarded bool         // the load was cancelled, so it has no result
	created   *storedValue // with NoMarkers: the value that the load has stored in Redis, or nil

	// These are set when the load is claimed, and never cleared. Only running flights point to another flight's claim.
	status *status          // the status of the flight that loads
	call   *inflight.Flight // identifies the loader call, by its first flight
}

func (r *sharedResult) expired() bool { return r.expires != 0 && localcache.Now() >= r.expires }

type claim = inflight.Load[sharedResult]

// resultIfEnded returns the result of a load, or nil if the load is nil or still runs.
func resultIfEnded(load *claim) *sharedResult {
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

// A storedValue is a value that a load has stored in Redis under Config.NoMarkers.
type storedValue struct {
	data  []byte
	began localcache.Instant // when the load began
}

// markOverwritten tells a running load that this node has written its key. The load may be nil.
func markOverwritten(load *claim) {
	if load != nil {
		load.Result.status.overwritten.Store(true)
	}
}
