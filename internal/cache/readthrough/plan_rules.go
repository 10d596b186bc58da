package readthrough

import (
	"errors"

	"github.com/go-nearcache/nearcache/internal/errs"
)

// rules are all that the steps of a miss may know about a strategy.
type rules struct {
	loading loadPolicy

	// fillsL1 means that L1 caches what the read finds in Redis.
	fillsL1 bool

	// leasesMissing means that a read with a loader sets a lease in a key that it finds missing. It may then skip the
	// fetch (see predicted_miss.go), and let Redis track the missing key (see keytracking.go).
	leasesMissing bool

	// extraLoad means that the load runs beside another flight of its key, as hedged and unshared loads do. The read
	// asks no Redis, and leaves the other flight's token alone.
	extraLoad bool

	// noLoad means that the read returns only what is cached. It calls no loader, and its miss is ErrNotCached.
	noLoad bool
}

// shared reports whether the read joins other readers' flights, and other readers join its flights.
func (r rules) shared() bool { return r.loading == forAllReaders }

// private reports whether the read's loads take no claim, and end with the caller.
func (r rules) private() bool { return r.loading == forCaller }

// needsLease reports whether the read builds on Redis. It fails if Redis does, or if its loader reads a stale value.
func (r rules) needsLease() bool { return r.loading == forWriter || r.loading == forRefresh }

// cachesResult reports whether a loaded result is meant for the cache, and so needs expiry settings.
func (r rules) cachesResult() bool { return r.loading == forAllReaders || r.loading == forRefresh }

// worksIn reports whether a cache with these properties can take the strategy.
func (r rules) worksIn(noRedis, noMarkers bool) bool {
	lacksRedis := noRedis && (r.needsLease() || r.leasesMissing)
	lacksMarkers := noMarkers && (r.loading == forRefresh || r.leasesMissing)
	return !lacksRedis && !lacksMarkers
}

// A loadPolicy says for whom a read loads, and so what it does if it gets no lease.
type loadPolicy uint8

const (
	// forCaller takes no lease and shares no load. The load ends with the caller, who alone gets its result.
	forCaller loadPolicy = iota

	// forAllReaders shares flights and results with other readers, so the load outlives the caller. It waits for
	// another load of the key, and loads without a lease if it must.
	forAllReaders

	// forWriter waits for another load or write of the key, and fails if Redis refuses its marker.
	forWriter

	// forRefresh loads only a value that is due. It leaves any other key to readers, and waits for no load.
	forRefresh
)

// failure returns the error of a key, or nil if it only reports a miss. An ErrNotCached that a loader has passed on is
// a failure.
func (r rules) failure(err error) error {
	if r.noLoad && errors.Is(err, errs.ErrNotCached) {
		return nil
	}
	return errs.Failure(err)
}
