package service

import (
	"math"
	"math/rand/v2"
	"time"
)

// These bound the cost of a mix.
const (
	maxMixCapacity = 50  // queries a second
	mixQueries     = 400 // the slots allow that many queries while reads count
)

// MixName is the format of a mix's name: the seed, and the round.
const MixName = "mix-%d-%d"

// GenerateMix returns the mix of a seed. The rounds of a seed differ only in their arrivals and query times.
func GenerateMix(seed uint64, round int) Mix {
	d := dice{rand.New(rand.NewPCG(seed, 2))}
	m := Mix{
		Slots:    oneOf(d, 2, 4, 4, 10, 10, 20),
		LoadMany: d.chance(33),
		Spread:   oneOf(d, Narrow, Narrow, Uniform, LongTail),
		From:     3 * time.Second,
		Chance:   seed<<8 + uint64(round),
	}
	if d.chance(33) {
		m.Lock = oneOf(d, time.Second, 3*time.Second)
		m.From = MixLockAt + m.Lock + 10*time.Second
	}
	slots := time.Duration(m.Slots)
	query := max(oneOf(d, 50*ms, 100*ms, 200*ms, 400*ms), slots*time.Second/maxMixCapacity)
	m.Until = m.From + mixQueries*query/slots

	wantedSlots := oneOf(d, 0.5, 0.7, 0.9, 1.1, 1.3, 2, 3) * float64(m.Slots)
	usualPath := oneOf(d, Direct, Direct, Direct, Direct, OuterLoader, Input, Computation)
	for i, share := range d.shares(1 + d.IntN(3)) {
		c := Class{Path: usualPath, Query: query}
		if usualPath != Computation && d.chance(20) {
			c.Path = oneOf(d, Direct, Unstored, OuterLoader, Input)
		}
		if i > 0 && d.chance(33) {
			c.Query = scale(query, oneOf(d, 0.25, 3))
		}
		m.Classes = append(m.Classes, d.withReaders(c, share*wantedSlots, m.LoadMany))
	}
	return m
}

// shares returns n numbers whose sum is 1.
func (d dice) shares(n int) []float64 {
	shares, sum := make([]float64, n), 0.0
	for i := range shares {
		shares[i] = oneOf(d, 1.0, 2, 4)
		sum += shares[i]
	}
	for i := range shares {
		shares[i] /= sum
	}
	return shares
}

// withReaders completes a class. Without hits, its queries would keep wantedSlots busy.
func (d dice) withReaders(c Class, wantedSlots float64, loadMany bool) Class {
	c.Ending = oneOf(d, AtDeadline, AtDeadline, AtDeadline, Cancelled, Cancelled, Cancelled, CancelledEarly, Patient)
	c.Timeout = min(scale(c.Query, oneOf(d, 1.5, 2.5, 2.5, 5, 5, 10)), 4*time.Second)
	c.Keys = 1
	if c.Path == Direct && d.chance(25) {
		c.Keys = oneOf(d, 2, 4)
	}
	if c.Path != Unstored && d.chance(20) {
		c.HotKeys = c.Keys * oneOf(d, 2, 8)
	}
	readers := wantedSlots
	if !loadMany {
		readers /= float64(c.Keys)
	}
	if c.HotKeys == 0 && d.chance(33) {
		c.Workers = max(int(math.Round(readers)), 1)
	} else {
		c.Rate = readers / c.Query.Seconds()
	}
	return c
}
