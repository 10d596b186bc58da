package starvation_test

import (
	"log/slog"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/starvation"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

func TestOverloaded(t *testing.T) {
	for name, test := range map[string]struct {
		gap, lateness time.Duration // of each of ten goroutines
		calm          time.Duration // after the last
		want          bool
	}{
		"late in each period":   {100 * ms, 90 * ms, 0, true},
		"one pause":             {0, 3 * time.Second, 0, false},
		"a hiccup now and then": {400 * ms, 90 * ms, 0, false},
		"a mild CPU limit":      {100 * ms, 40 * ms, 0, false},
		"an ended overload":     {100 * ms, 90 * ms, 200 * ms, false},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			d := starvation.New(slog.New(slog.DiscardHandler))
			for range 10 {
				time.Sleep(test.gap)
				d.WokeLate(time.Now().Add(-test.lateness))
			}
			time.Sleep(test.calm)
			if got := d.Overloaded(); got != test.want {
				t.Errorf("%s: Overloaded is %v", name, got)
			}
		})
	}
}
