package service

import (
	"math"
	"math/rand/v2"
	"time"
)

const ms = time.Millisecond

// dice draw the choices of one seed.
type dice struct{ *rand.Rand }

func (d dice) chance(percent int) bool { return d.IntN(100) < percent }

// factor draws from low to high, with the same weight for each order of magnitude.
func (d dice) factor(low, high float64) float64 { return low * math.Pow(high/low, d.Float64()) }

func (d dice) count(low, high int) int { return int(math.Round(d.factor(float64(low), float64(high)))) }

func (d dice) duration(low, high time.Duration) time.Duration {
	return rounded(time.Duration(d.factor(float64(low), float64(high))))
}

// multiple draws from low to high times the base.
func (d dice) multiple(base time.Duration, low, high float64) time.Duration {
	return d.duration(scale(base, low), scale(base, high))
}

func (d dice) instant(within time.Duration) time.Duration {
	return time.Duration(d.Int64N(int64(within)))
}

func oneOf[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

func scale(d time.Duration, factor float64) time.Duration { return time.Duration(float64(d) * factor) }

// rounded keeps two digits, so that a description is both short and exact.
func rounded(d time.Duration) time.Duration {
	unit := time.Duration(1)
	for d/unit >= 100 {
		unit *= 10
	}
	return d.Round(unit)
}

const (
	storedTrait = iota + 1
	speedTrait
	spreadTrait
	absentTrait
)

// trait returns a fixed property of a key, from 0 to 1. The property does not depend on the order of the queries.
func trait(key int, which uint64) float64 {
	return rand.New(rand.NewPCG(uint64(key), which)).Float64()
}
