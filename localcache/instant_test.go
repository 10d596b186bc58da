package localcache

import (
	"math"
	"testing"
	"time"
)

func TestInstant(t *testing.T) {
	before := time.Now()
	now := Now()
	after := time.Now()
	if At(before) > now || At(after) < now {
		t.Errorf("%d is not between %d and %d", now, At(before), At(after))
	}
	if got := now.Add(time.Second).Sub(now); got != time.Second {
		t.Error(got)
	}
	for _, test := range []struct {
		i    Instant
		d    time.Duration
		want Instant
	}{
		{Never, 1, Never},
		{Never - 1, 5, Never},
		{Never, -1, Never - 1},
		{math.MinInt64 + 1, -5, math.MinInt64},
		{5, math.MaxInt64, Never},
		{-5, math.MinInt64, math.MinInt64},
		{5, -5, 0},
	} {
		if got := test.i.Add(test.d); got != test.want {
			t.Errorf("%d + %d = %d, want %d", test.i, test.d, got, test.want)
		}
	}
}
