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

// CheckLoadLimits returns an error if five locked tables could fill a database pool. Call it at startup, with the
// MaxConcurrentLoads of every cache that uses the pool.
//
// The limits' sum may exceed the pool, because a cache holds its whole limit only while its queries are stuck. Only
// the five largest limits together must stay below it. All other queries share what those leave, so raise no limit
// beyond what its cache needs.
//
// If more tables are locked, or the whole database is slow, cold caches can still fill the pool. Give the queries that
// must survive that a pool of their own.
func CheckLoadLimits(pool int, limits []int) error {
	const locked = 5 // how many caches may be stuck at once; a table that three loaders read counts three times
	if i := slices.Index(limits, 0); i >= 0 {
		return fmt.Errorf("the cache at index %d has no MaxConcurrentLoads, so it can fill the pool", i)
	}
	largest := slices.Sorted(slices.Values(limits))[max(len(limits)-locked, 0):]
	held := 0
	for _, limit := range largest {
		held += limit
	}
	if held >= pool {
		return fmt.Errorf("the load limits %v can fill the pool of %d: lower them, or enlarge the pool", largest, pool)
	}
	return nil
}
