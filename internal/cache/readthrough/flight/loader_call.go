package flight

import (
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
)

// A loaderCall has the flights that share one call of the loader, each with its attempt at the same index.
type loaderCall struct {
	flights  []*Flight
	attempts []*store.Attempt
}

// newLoaderCall returns a call whose flights have no attempts yet. It shares the slice, and never changes it.
func newLoaderCall(flights []*Flight) loaderCall {
	return loaderCall{flights, make([]*store.Attempt, len(flights))}
}

// addAttempt gives the flight at an index its attempt. claimed is nil for a private load.
func (c loaderCall) addAttempt(i int, claimed *miss.Claim) {
	f := c.flights[i]
	c.attempts[i] = &store.Attempt{Fetch: &f.Fetch, Claim: claimed, Original: f.original, Supersedes: f.supersedes}
}

// keep calls goesOn once for each flight, in order, and returns those for which it reports true. Usually that is all of
// them, which allocates nothing.
func (c loaderCall) keep(goesOn func(*Flight, *store.Attempt) bool) loaderCall {
	kept, all := c, true
	for i, f := range c.flights {
		switch stays := goesOn(f, c.attempts[i]); {
		case all && !stays:
			kept, all = loaderCall{slices.Clip(c.flights[:i]), slices.Clip(c.attempts[:i])}, false
		case !all && stays:
			kept.flights, kept.attempts = append(kept.flights, f), append(kept.attempts, c.attempts[i])
		}
	}
	return kept
}
