package miss

import (
	"errors"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// Rules are all that the steps of a miss may know about a strategy.
type Rules struct {
	Loading LoadPolicy

	// FillsL1 means that L1 caches what the read finds in Redis.
	FillsL1 bool

	// LeasesMissing means that a read with a loader sets a lease in a key that it finds missing. It may then skip the
	// fetch (see fetch/predicted_miss.go), and let Redis track the missing key (see fetch/keytracking.go).
	LeasesMissing bool

	// ExtraLoad means that the load runs beside another flight of its key, as hedged and unshared loads do. The read
	// asks no Redis, and leaves the other flight's token alone.
	ExtraLoad bool

	// NoLoad means that the read returns only what is cached. It calls no loader, and its miss is ErrNotCached.
	NoLoad bool
}

// Shared reports whether the read joins other readers' flights, and other readers join its flights.
func (r Rules) Shared() bool { return r.Loading == ForAllReaders }

// Private reports whether the read's loads take no claim, and end with the caller.
func (r Rules) Private() bool { return r.Loading == ForCaller }

// NeedsLease reports whether the read builds on Redis. It fails if Redis does, or if its loader reads a stale value.
func (r Rules) NeedsLease() bool { return r.Loading == ForWriter || r.Loading == ForRefresh }

// CachesResult reports whether a loaded result is meant for the cache.
func (r Rules) CachesResult() bool { return r.Loading == ForAllReaders || r.Loading == ForRefresh }

// WorksIn reports whether a cache with these properties can take the strategy.
func (r Rules) WorksIn(noRedis, noMarkers bool) bool {
	lacksRedis := noRedis && (r.NeedsLease() || r.LeasesMissing)
	lacksMarkers := noMarkers && (r.Loading == ForRefresh || r.LeasesMissing)
	return !lacksRedis && !lacksMarkers
}

// A LoadPolicy says for whom a read loads, and so what it does if it gets no lease.
type LoadPolicy uint8

const (
	// ForCaller takes no lease and shares no load. The load ends with the caller, who alone gets its result.
	ForCaller LoadPolicy = iota

	// ForAllReaders shares flights and results with other readers, so the load outlives the caller. It waits for
	// another load of the key, and loads without a lease if it must.
	ForAllReaders

	// ForWriter waits for another load or write of the key, and fails if Redis refuses its marker.
	ForWriter

	// ForRefresh loads only a value that is due. It leaves any other key to readers, and waits for no load.
	ForRefresh
)

// Failure returns the error of a key, or nil if it only reports a miss. An ErrNotCached that a loader has passed on is
// a failure.
func (r Rules) Failure(err error) error {
	if r.NoLoad && errors.Is(err, errs.ErrNotCached) {
		return nil
	}
	return errs.Failure(err)
}
