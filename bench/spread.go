package main

import (
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

// A spread is the median of some turns, and their quartiles.
type spread struct{ median, low, high float64 }

func spreadOf(turns []float64) spread {
	sorted := slices.Sorted(slices.Values(turns))
	n := len(sorted)
	middle := (sorted[(n-1)/2] + sorted[n/2]) / 2
	return spread{middle, sorted[n/4], sorted[n-1-n/4]}
}

// pairedSpread divides each turn of a by the same turn of b.
func pairedSpread(a, b []float64) spread {
	ratios := make([]float64, len(a))
	for turn := range ratios {
		ratios[turn] = a[turn] / b[turn]
	}
	return spreadOf(ratios)
}

func (s spread) asRate() string {
	return fmt.Sprintf("%s (%s–%s)", measure.Grouped(s.median), measure.Grouped(s.low), measure.Grouped(s.high))
}

func (s spread) asNumber(decimals int) string {
	return fmt.Sprintf("%.*f (%.*f–%.*f)", decimals, s.median, decimals, s.low, decimals, s.high)
}

func (s spread) asRatio() string { return fmt.Sprintf("%.2f× (%.2f–%.2f)", s.median, s.low, s.high) }

func (s spread) asShare() string {
	return fmt.Sprintf("%.0f %% (%.0f–%.0f)", 100*s.median, 100*s.low, 100*s.high)
}

// atLeast and atMost return the row of a ratio with a target.
func (s spread) atLeast(what string, target float64) row {
	return row{what, s.asRatio(), fmt.Sprintf("≥ %.2f×", target), s.median >= target}
}

func (s spread) atMost(what string, target float64) row {
	return row{what, s.asRatio(), fmt.Sprintf("≤ %.2f×", target), s.median <= target}
}

// turnOrder returns the indexes of n contenders. Each round begins with the next one, so that no position favors any.
func turnOrder(n, round int) []int {
	order := make([]int, n)
	for i := range order {
		order[i] = (round + i) % n
	}
	return order
}
