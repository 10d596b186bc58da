package service

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"time"
)

// A Mix is one node on which one to three classes of readers share a limit of loads, or a pool of that size.
type Mix struct {
	Slots    int
	LoadMany bool // one query serves a whole batch
	Spread   Spread
	Classes  []Class

	Lock        time.Duration // for how long the table is locked, from MixLockAt on
	From, Until time.Duration // the reads that begin in this period count
	Chance      uint64        // seeds the arrivals and the query times
}

// MixLockAt is when the table of a Mix is locked.
const MixLockAt = time.Second

// A Class is one kind of readers. It has either a Rate or Workers.
type Class struct {
	Rate    float64 // reads a second, at random instants
	Workers int     // each reads again when its read has returned

	Path    Path
	Keys    int           // of one read: a GetMany, or the inputs that an outer load reads in turn
	HotKeys int           // the reads share that many keys, which change every HotPeriod; 0 means always new keys
	Query   time.Duration // the mean

	Ending  Ending
	Timeout time.Duration // unless the class is Patient
}

// HotPeriod is for how long a hot key is read.
const HotPeriod = 2 * time.Second

// A Path says how a read reaches the limit.
type Path string

// These are the paths.
const (
	Direct      Path = "direct"
	Unstored    Path = "with NoStore"
	OuterLoader Path = "through another cache's loader"
	Input       Path = "through a derived value"
	Computation Path = "of computations" // under MaxConcurrentComputations, so no other path shares the limit
)

// IsNested reports whether the loads of the class are nested in another loader or a Compute.
func (c Class) IsNested() bool { return c.Path == OuterLoader || c.Path == Input }

// An Ending says how a reader gives up.
type Ending string

// These are the endings.
const (
	AtDeadline     Ending = "deadline"
	Cancelled      Ending = "cancelled"
	CancelledEarly Ending = "cancelled before a far deadline"
	Patient        Ending = "patient"
)

// A Spread is a distribution of query times around their mean.
type Spread string

// These are the spreads.
const (
	Narrow   Spread = "narrow"
	Uniform  Spread = "uniform"
	LongTail Spread = "long-tailed" // one query in ten takes 11 times as long as the others
)

// QueryTime returns how long the query for an item of a class takes while the table is not locked.
func (m Mix) QueryTime(class, item int) time.Duration {
	d := dice{rand.New(rand.NewPCG(uint64(item*len(m.Classes)+class), m.Chance))}
	factor := math.Exp(0.1 * d.NormFloat64())
	switch {
	case m.Spread == Uniform:
		factor = 0.15 + 1.7*d.Float64()
	case m.Spread == LongTail && d.chance(10):
		factor *= 5.5
	case m.Spread == LongTail:
		factor *= 0.5
	}
	return scale(m.Classes[class].Query, factor)
}

// String describes all but the classes.
func (m Mix) String() string {
	parts := []string{fmt.Sprintf("%d slots, %s query times", m.Slots, m.Spread)}
	if m.LoadMany {
		parts = append(parts, "LoadMany")
	}
	if m.Lock > 0 {
		parts = append(parts, fmt.Sprintf("a lock of %v", m.Lock))
	}
	return strings.Join(parts, ", ")
}

func (c Class) String() string {
	readers := fmt.Sprintf("%.1f/s", c.Rate)
	if c.Workers > 0 {
		readers = fmt.Sprintf("%d workers", c.Workers)
	}
	parts := []string{fmt.Sprintf("%s %s, queries of %v", readers, c.Path, c.Query)}
	if c.Keys > 1 {
		parts = append(parts, fmt.Sprintf("%d keys each", c.Keys))
	}
	if c.HotKeys > 0 {
		parts = append(parts, fmt.Sprintf("%d hot keys", c.HotKeys))
	}
	ending := string(c.Ending)
	if c.Ending != Patient {
		ending += " at " + c.Timeout.String()
	}
	return strings.Join(append(parts, ending), ", ")
}
