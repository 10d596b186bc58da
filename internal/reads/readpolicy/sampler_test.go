package readpolicy

import (
	"math"
	"testing"

	"github.com/go-nearcache/nearcache/localcache"
)

// Reads come at any pace, an even one too, and the share of them that is picked is the rate all the same.
func TestSamplingKeepsItsRate(t *testing.T) {
	t.Parallel()
	const reads = 2_000_000
	for _, rate := range []float64{0.001, 0.01, 0.5} {
		for _, pace := range []localcache.Instant{1, 41, 64, 100, 1000, 1024, 4096, 100_000, 1 << 20, 1_000_000} {
			s, picked := NewSampler(rate), 0
			for i := range localcache.Instant(reads) {
				if s.Picks(localcache.Key{}, 12_345_678_901+i*pace) {
					picked++
				}
			}
			expected := rate * reads
			if tolerance := 6 * math.Sqrt(expected); math.Abs(float64(picked)-expected) > tolerance {
				t.Errorf("rate %v, a read every %d ns: %d picked of %d, want %.0f ± %.0f", rate, pace, picked, reads, expected, tolerance)
			}
		}
	}
	for _, began := range []localcache.Instant{0, 1, math.MaxInt64} {
		if NewSampler(0).Picks(localcache.Key{}, began) || !NewSampler(1).Picks(localcache.Key{}, began) {
			t.Error("all is not all, or none is not none")
		}
	}
}
