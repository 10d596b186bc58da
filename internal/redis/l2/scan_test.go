package l2

import (
	"math"
	"testing"
	"time"
)

func TestTheStepOfAScanFollowsTheServerAndNotTheNetwork(t *testing.T) {
	for _, roundTrip := range []time.Duration{50 * time.Microsecond, 2 * time.Millisecond, 80 * time.Millisecond} {
		pace := scanPace{keys: minStepKeys, shortest: math.MaxInt64}
		for _, perKey := range []time.Duration{400, 1500, 10, 1000} {
			for range 10 {
				pace.adapt(roundTrip + time.Duration(pace.keys)*perKey)
			}
			if held := time.Duration(pace.keys) * perKey; held > stepTime*3/2 || held < stepTime/2 && pace.keys != maxStepKeys || pace.keys > maxStepKeys {
				t.Errorf("with a round trip of %v and %v for a key, a step of %d keys holds Redis for %v", roundTrip, perKey, pace.keys, held)
			}
		}
	}
}
