package measure

import (
	"slices"
	"time"
)

// Paired returns the time of a divided by that of b, as the median of at least one turn. In each turn both run back to
// back, in alternating order. So a change in the machine's speed affects both sides.
func Paired(turns int, a, b func() time.Duration) float64 {
	sides := [2]func() time.Duration{a, b}
	ratios := make([]float64, turns)
	for turn := range ratios {
		var took [2]time.Duration
		first := turn % 2
		took[first] = sides[first]()
		took[1-first] = sides[1-first]()
		ratios[turn] = float64(took[0]) / float64(took[1])
	}
	slices.Sort(ratios)
	return ratios[turns/2]
}
