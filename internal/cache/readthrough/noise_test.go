package readthrough

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// Minutes count in which most pushes are for nothing, if they follow each other.
func TestNoisyMinutes(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name                    string
		pushes, reads           uint64 // in a minute
		step                    time.Duration
		looks, toldAt, toldOnce int
	}{
		{name: "noisy", pushes: noisePushes, step: time.Minute, looks: 20, toldAt: noiseMinutes, toldOnce: 1},
		{name: "read often", pushes: noisePushes, reads: noisePushes / noiseReads, step: time.Minute, looks: 20},
		{name: "calm", pushes: noisePushes - 1, step: time.Minute, looks: 20},
		{name: "bursts", pushes: 10 * noisePushes, step: 2 * time.Minute, looks: 20},
	} {
		t.Run(test.name, func(t *testing.T) {
			var n noise
			now, pushes, reads, told := localcache.Instant(1), uint64(0), uint64(0), 0
			for look := range test.looks {
				if n.check(now, pushes, reads) {
					if told++; look != test.toldAt {
						t.Errorf("told at look %d", look)
					}
				}
				now, pushes, reads = now.Add(test.step), pushes+test.pushes, reads+test.reads
			}
			if told != test.toldOnce {
				t.Errorf("told %d times", told)
			}
		})
	}
}
