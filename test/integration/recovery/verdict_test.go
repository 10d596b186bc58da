//go:build full

package recovery_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	window     = 2 * time.Second  // the length of the measurements before and after the event
	settleTime = 14 * time.Second // from the end of the event to the last measurement

	maxFailedShare = 0.01                  // of the requests that begin once the event is over
	maxGetTime     = 20 * time.Millisecond // for other clients of Redis, as the mean of any window after the event
	lagMargin      = 200 * time.Millisecond
	workFactor     = 1.5
)

// A period is consecutive seconds.
type period []*second

// sum adds up the seconds. Its lag is the greatest.
func (p period) sum() (all second) {
	for _, s := range p {
		all.requests += s.requests
		all.failed += s.failed
		all.failure = cmp.Or(all.failure, s.failure)
		all.lag = max(all.lag, s.lag)
		all.redisWork += s.redisWork
		all.cpuWork += s.cpuWork
		all.gets += s.gets
		all.getTime += s.getTime
	}
	return all
}

func (s second) meanGet() time.Duration { return s.getTime / time.Duration(max(s.gets, 1)) }

// worseThan returns how s is worse than an equally long time before the event, or nil.
func (s second) worseThan(before second) error {
	switch {
	case s.failed > 0:
		return fmt.Errorf("%d of %d requests fail: %w", s.failed, s.requests, s.failure)
	case s.lag > before.lag+lagMargin:
		return fmt.Errorf("the lag is %v instead of %v", s.lag, before.lag)
	case float64(s.redisWork) > workFactor*float64(before.redisWork):
		return fmt.Errorf("the work of Redis takes %v instead of %v", s.redisWork, before.redisWork)
	case float64(s.cpuWork) > workFactor*float64(before.cpuWork):
		return fmt.Errorf("the work of the node takes %v instead of %v", s.cpuWork, before.cpuWork)
	}
	return nil
}

// An outcome is the timeline of one event.
type outcome struct {
	before   period
	during   *second
	settling period
	after    period
}

// judge returns an error unless the service has recovered, and has done little harm on the way.
func (o outcome) judge() error {
	before, settling := o.before.sum(), o.settling.sum()
	if before.failed > 0 || before.lag > clockInterval+lagMargin {
		return errors.New("the service fails or lags even without the event")
	}
	if beginning := append(period{o.during}, o.settling[:len(o.before)]...); beginning.sum().worseThan(before) == nil {
		return errors.New("the event has had no effect")
	}
	if err := o.after.sum().worseThan(before); err != nil {
		return fmt.Errorf("no recovery: %w", err)
	}
	if float64(settling.failed) > maxFailedShare*float64(settling.requests) {
		return fmt.Errorf("%d of %d requests have failed after the event: %w", settling.failed, settling.requests, settling.failure)
	}
	for part := range slices.Chunk(o.settling, len(o.before)) {
		if took := part.sum().meanGet(); took > maxGetTime {
			return fmt.Errorf("another client's GET has taken %v after the event", took)
		}
	}
	return nil
}

func (o outcome) String() string {
	var b strings.Builder
	row := func(name string, s second) {
		fmt.Fprintf(&b, "\n%-8s %4d of %4d failed, lag %4d ms, work of Redis %4d ms and of the node %4d ms, GET %4d ms",
			name, s.failed, s.requests, s.lag.Milliseconds(), s.redisWork.Milliseconds(), s.cpuWork.Milliseconds(),
			s.meanGet().Milliseconds())
	}
	row("before", o.before.sum())
	row("during", *o.during)
	for part := range slices.Chunk(o.settling, len(o.before)) {
		row("settling", part.sum())
	}
	row("after", o.after.sum())
	return b.String()
}

func TestTheVerdictFindsEachFault(t *testing.T) {
	const ms = time.Millisecond
	calm := func() *second {
		return &second{requests: 100, lag: 500 * ms, redisWork: 10 * ms, cpuWork: 100 * ms, gets: 1, getTime: ms}
	}
	recovered := func() outcome {
		return outcome{period{calm()}, &second{failed: 100}, period{calm(), calm()}, period{calm()}}
	}
	if err := recovered().judge(); err != nil {
		t.Fatal(err)
	}
	for words, spoil := range map[string]func(outcome){
		"even without the event":     func(o outcome) { o.before[0].failed = 1 },
		"no effect":                  func(o outcome) { o.during.failed = 0 },
		"1 of 100 requests fail":     func(o outcome) { o.after[0].failed = 1 },
		"the lag is":                 func(o outcome) { o.after[0].lag = 701 * ms },
		"the work of Redis":          func(o outcome) { o.after[0].redisWork = 16 * ms },
		"the work of the node":       func(o outcome) { o.after[0].cpuWork = 151 * ms },
		"3 of 200 requests have":     func(o outcome) { o.settling[1].failed = 3 },
		"client's GET has taken 21m": func(o outcome) { o.settling[1].getTime = 21 * ms },
	} {
		o := recovered()
		spoil(o)
		if err := o.judge(); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("want %q, got %v", words, err)
		}
	}
}
