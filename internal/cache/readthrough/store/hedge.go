package store

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// HedgeStrategy is the strategy of a hedged load that readers share.
var HedgeStrategy = Strategy{
	Rules:       miss.Rules{Loading: miss.ForAllReaders, FillsL1: true, ExtraLoad: true},
	acquire:     (*Storer).beginHedges,
	usefulUntil: (*Storer).usefulBehindLease,
	store:       (*Storer).cacheHedges,
	release:     (*Storer).releaseNothing,
}

// UnsharedLoadStrategy is the strategy of an extra load that only its reader gets, as in a transaction. The hedged load
// of a private read is such a load too.
var UnsharedLoadStrategy = Strategy{
	Rules:       miss.Rules{Loading: miss.ForCaller, ExtraLoad: true},
	acquire:     (*Storer).noteOriginalLoads,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).cacheHedges,
	release:     (*Storer).releaseNothing,
}

// ForHedges returns the strategy of a read's hedged loads, or nil if the read makes none.
func (s *Strategy) ForHedges() *Strategy {
	switch {
	case s.ExtraLoad, s.NeedsLease():
		return nil
	case s.Shared():
		return &HedgeStrategy
	}
	return &UnsharedLoadStrategy
}

// beginHedges takes no lease. It lets later readers of the delayed flights share these loads.
func (st *Storer) beginHedges(ctx context.Context, attempts []*Attempt) {
	for _, a := range attempts {
		a.NoLeaseReason = fetch.ErrHedged
		a.Original.NoteHedge(a.Claim)
	}
	st.noteOriginalLoads(ctx, attempts)
}

// noteOriginalLoads records the loads that are delayed, for repeatsOriginal.
func (st *Storer) noteOriginalLoads(_ context.Context, attempts []*Attempt) {
	if st.NoRedis {
		for _, a := range attempts {
			a.originalLoad = st.Board.Loads.Running(a.Key)
		}
	}
}

func (st *Storer) usefulBehindLease(a *Attempt) (until localcache.Instant) {
	a.Original.WhileAtLease(func() { until = localcache.Now().Add(st.MaxStaleness) })
	return until
}

func (st *Storer) cacheHedges(_ context.Context, attempts []*Attempt) {
	for _, a := range attempts {
		st.cacheHedge(a)
	}
}

// cacheHedge runs before the readers of a hedged load get its result. It keeps later reads from going back in time:
//
//  1. The original flight fetches or loads v1, and is delayed.
//  2. The database changes. The hedged load returns v2 to a reader.
//  3. That reader reads again, joins the original flight, and gets v1.
//
// If the original flight only waits for a lease, L1 caches the hedged result, which then answers that flight too.
// Otherwise cacheHedge invalidates the key locally, so that nobody joins the original flight and it cannot fill L1.
// Neither is needed if the two results are known to be equal, or if the flight will compare them.
func (st *Storer) cacheHedge(a *Attempt) {
	cache := func() bool { return st.cacheL1Only(a) }
	if a.Original != nil && a.encoded.ok && a.Original.CacheWhileAtLease(st.plan.Reader, cache) {
		st.Board.Waiters.Wake(a.Key) // the original flight wakes and takes the cached result: see flight/share.go
		return
	}
	staysInOrder := errs.Failure(a.Outcome.Err) != nil ||
		st.servesSame(a) || st.repeatsOriginal(a) || st.compareWithFetches(a)
	if !staysInOrder {
		st.L1.View.Discard(a.Key)
	}
}

// compareWithFetches makes the key's running fetches compare their replies with a hedged result. It reports whether
// that replaces the invalidation. On an overloaded node every fetch is hedged, so invalidations would keep L1 empty,
// and the node overloaded.
func (st *Storer) compareWithFetches(a *Attempt) bool {
	if !a.encoded.ok {
		return false
	}
	stored := l2.AbsentMarker
	if !a.Outcome.Absent {
		data, _ := st.Codec.Merge(nil, a.encoded.data, a.start)
		stored = string(data)
	}
	if !st.Board.Flights.Hedged(a.Name, st.fetcher.FindingOf(stored, st.Board.Flights.LastStored(a.Name))) {
		return false
	}
	_, holdsOther := st.L1.View.FilledAt(a.Key) // looked up last, because a fill from before Hedged was not compared
	return !holdsOther
}

// servesSame reports whether L1 already serves the result of an attempt.
func (st *Storer) servesSame(a *Attempt) bool {
	held, info, ok := st.L1.View.PeekValue(a.Key)
	if !ok || info.State != localcache.Servable || held.L1Only {
		return false
	}
	if held.Absent || a.Outcome.Absent {
		return held.Absent == a.Outcome.Absent && !held.Missing
	}
	return a.Outcome.Err == nil && st.Codec.Equal(st.L1.Values.Of(held), a.Outcome.Value)
}

// repeatsOriginal reports whether the original load has ended with the same result as the hedged load. It applies only
// to a client without Redis. There, every later result comes from a later load, and so cannot be older.
func (st *Storer) repeatsOriginal(a *Attempt) bool {
	if a.originalLoad == nil || st.Board.Loads.Running(a.Key) == a.originalLoad {
		return false
	}
	original := &a.originalLoad.Result.Outcome
	if original.Absent || a.Outcome.Absent {
		return original.Absent == a.Outcome.Absent
	}
	hasValue := original.Err == nil && original.Stale == nil && !original.Value.Empty()
	return hasValue && a.Outcome.Err == nil && st.Codec.Equal(original.Value, a.Outcome.Value)
}
