package loadcall

import "sync/atomic"

// maxUncachedLoads is how many loads in a row must have run in transactions before the log says so.
const maxUncachedLoads = 100

// UncachedLoads counts the loads of a cache that have run in their callers' transactions since its last other load.
type UncachedLoads struct{ inARow atomic.Int64 }

// Note counts a load. It reports whether that load shows that nothing fills the cache.
func (u *UncachedLoads) Note(inTransaction bool) (tooMany bool) {
	if !inTransaction {
		u.inARow.Store(0)
		return false
	}
	return u.inARow.Add(1) == maxUncachedLoads
}
