package starvation_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/starvation"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

const ms = time.Millisecond

func TestMain(m *testing.M) { leakcheck.Main(m) }

func TestStarved(t *testing.T) {
	for name, test := range map[string]struct {
		wakeLag, yield time.Duration
		want           bool
	}{
		"on time":                          {0, 0, false},
		"beside one busy goroutine":        {20 * ms, 20 * ms, false},
		"beside two":                       {10 * ms, 40 * ms, false},
		"behind a long queue":              {0, 51 * ms, true},
		"both together":                    {20 * ms, 31 * ms, true},
		"stopped for the rest of a period": {44 * ms, 0, true},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			d := starvation.New(slog.New(slog.DiscardHandler))
			d.Yield = func() { time.Sleep(test.yield) }
			if got := d.Starved(time.Now().Add(-test.wakeLag)); got != test.want || d.Recent() != test.want {
				t.Errorf("%s: Starved is %v, and Recent is %v", name, got, d.Recent())
			}
			d.Yield = func() {}
			if d.Starved(time.Now()) {
				t.Errorf("%s: the answer depends on the past", name)
			}
			time.Sleep(10 * time.Second)
			if d.Recent() {
				t.Errorf("%s: the log's memory does not end", name)
			}
		})
	}
}

func TestOnlyLastingLatenessIsLogged(t *testing.T) {
	for name, test := range map[string]struct {
		gaps     []time.Duration // before each goroutine that wakes late
		warnings int
	}{
		"one pause":        {[]time.Duration{0, 0, 0, ms}, 0},
		"separate hiccups": {[]time.Duration{0, time.Second, time.Second}, 0},
		"two episodes":     {[]time.Duration{0, 200 * ms, 100 * ms, time.Minute, 400 * ms}, 1},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			var log strings.Builder
			d := starvation.New(slog.New(slog.NewTextHandler(&log, nil)))
			for _, gap := range test.gaps {
				time.Sleep(gap)
				d.WokeLate(time.Now().Add(-50 * ms))
			}
			if warnings := strings.Count(log.String(), "lacks CPU time"); warnings != test.warnings {
				t.Errorf("%s: %d warnings", name, warnings)
			}
		})
	}
}

func TestLateTurnsPostponeATimeout(t *testing.T) {
	const lateness = 90 * ms
	read := starvation.ForRead(time.Second)
	heartbeat := starvation.ForHeartbeat(time.Second, context.DeadlineExceeded)
	for name, test := range map[string]struct {
		timeout  starvation.Timeout
		turns    string // from the first on; each L is late, and all further turns are on time
		want     time.Duration
		warnings int
	}{
		"a read on time":                  {read, "", 1000 * ms, 0},
		"a read after a pause":            {read, "LLL", 1300 * ms, 0},
		"a starved read":                  {read, "LLLL", 1400 * ms, 1},
		"a read with one turn on time":    {read, "L.L", 1100 * ms, 0},
		"a read that is always late":      {read, strings.Repeat("L", 100), 2990 * ms, 1},
		"a heartbeat on time":             {heartbeat, "", 1000 * ms, 0},
		"a late turn before the end":      {heartbeat, ".....L", 1140 * ms, 0},
		"a heartbeat with turns on time":  {heartbeat, "L...L", 1220 * ms, 0},
		"a heartbeat that is always late": {heartbeat, strings.Repeat("L", 100), 2890 * ms, 1},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			var log strings.Builder
			d, turn := starvation.New(slog.New(slog.NewTextHandler(&log, nil))), 0
			d.Yield = func() {
				if turn < len(test.turns) && test.turns[turn] == 'L' {
					time.Sleep(lateness)
				}
				turn++
			}
			began := time.Now()
			ctx, cancel := d.WithTimeout(context.Background(), test.timeout)
			defer cancel()
			<-ctx.Done()
			took, err := time.Since(began), background.Cause(ctx)
			if took != test.want || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: %v after %v, want %v", name, err, took, test.want)
			}
			if warnings := strings.Count(log.String(), "lacks CPU time"); warnings != test.warnings {
				t.Errorf("%s: %d warnings", name, warnings)
			}
		})
	}
}
