package recipes

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// LoadLimit returns a cache's MaxConcurrentLoads. Pass one node's peak reads per second, because nearly every read
// loads while Redis is down, and the duration of a query. Add one for each background worker that reads the cache.
func LoadLimit(readsPerSecond float64, query time.Duration) int {
	const least = 5 // a quiet cache can become busy, and a limit of 1 allows only 20 queries of 50 ms a second
	running := readsPerSecond * query.Seconds()
	return max(int(math.Ceil(running*4/3)), least) // a third more for bursts
}

// CheckLoadLimits returns an error if stuck loads could fill a database pool. Call it at startup, with the
// MaxConcurrentLoads of every cache that uses the pool. onOneTable is the greatest number of caches whose loaders read
// the same table, also through a join.
//
// The limits' sum may exceed the pool, because a cache holds its whole limit only while its queries are stuck. The
// check allows for five stuck caches, or for all that one locked table can block. All other queries share what those
// leave, so raise no limit beyond what its cache needs.
//
// If more caches are stuck, or the whole database is slow, cold caches can still fill the pool. Give the queries that
// must survive that a pool of their own.
func CheckLoadLimits(pool int, limits []int, onOneTable int) error {
	stuck := max(5, onOneTable)
	if i := slices.Index(limits, 0); i >= 0 {
		return fmt.Errorf("the cache at index %d has no MaxConcurrentLoads, so it can fill the pool", i)
	}
	largest := slices.Sorted(slices.Values(limits))[max(len(limits)-stuck, 0):]
	held := 0
	for _, limit := range largest {
		held += limit
	}
	if held >= pool {
		return fmt.Errorf("the load limits %v can fill the pool of %d: lower them, or enlarge the pool", largest, pool)
	}
	return nil
}
