package valuecodec

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/usercode"
)

// fetchesPerCheck is how many fetched values share one search for absent fields, after the first values of a cache.
//
// The sample is a share of the fetches, so its cost is a fixed share of their decoding. One value per second, as in
// fidelity, would search every large value that is fetched rarely, and make each fetch read the clock.
const fetchesPerCheck = 128

// absence samples fetched values until one lacks a field.
type absence struct {
	fetched atomic.Uint32
	warned  atomic.Bool
}

func (a *absence) due() bool {
	// Multiples of the golden ratio spread evenly. So a program that reads its keys in a cycle has them all sampled,
	// which every nth fetch would not achieve.
	const goldenRatio = 0x9e3779b9 // its fraction, in units of 2⁻³²
	n := a.fetched.Add(1)
	return n <= alwaysCompared || n*goldenRatio < 1<<32/fetchesPerCheck
}

// This remedy has exceptions, because other programs do not know the format of versions, and a new one starts empty.
const absenceRemedy = "set Config.Version, for example to nearcache.VersionOf, " +
	"unless other programs share the values, or Redis holds their only copy, as after Update without Store; " +
	"to accept the zero instead, tag the field omitzero, or set Config.Codec to nearcache.JSON"

// WarnOfAbsentField logs once if stored JSON lacks a field of the cache's type, as that of an earlier release may. It
// looks at a sample of its calls, and only for the default codec without Config.Version. Decode must have accepted
// stored.
func (c *Codec) WarnOfAbsentField(stored []byte) {
	watches := c.Default && c.Version == "" && !c.absence.warned.Load()
	if !watches || !c.absence.due() {
		return
	}
	if field := c.absentField(stored); field != "" && c.absence.warned.CompareAndSwap(false, true) {
		c.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
			"nearcache: a value in Redis lacks a field, which reads as zero",
			slog.String("cache", c.Keys.Cache), slog.String("field", field), slog.String("remedy", absenceRemedy))
	}
}

func (c *Codec) absentField(stored []byte) string {
	defer func() { _ = recover() }() // the JSON is no longer valid if the user's UnmarshalJSON has written to its bytes
	return outlineOf(c.Type).absentField(c.own(stored))
}
