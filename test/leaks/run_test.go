package leaks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	// defaultPeriod is longer than the timeouts of calls and loads, so that queues are full after the first period.
	defaultPeriod = 6 * time.Second

	defaultGap     = 40 * time.Millisecond // a query overlaps with four calls
	defaultTimeout = 3 * time.Second

	// requestBytes is the size of a value in each call's context. It makes a call that stays reachable stand out.
	requestBytes = 16 << 10
)

var errNotExercised = errors.New("the run proves nothing")

// A pair is a workload under a condition.
type pair struct {
	workload  workload
	condition condition
	pace
}

// A pace is the timing of a run. The zero value of a field means its default.
type pace struct {
	gap    time.Duration // between the starts of two calls
	period time.Duration
}

func (p pair) name() string { return p.workload.name + "/" + p.condition.name }

// check runs the pair in virtual time. It returns an error if the memory grows, or if the workload has not run under
// the condition. No other test may run meanwhile.
func (p pair) check(t *testing.T) (err error) {
	collectGarbage() // go-redis pools timers, and a timer of an earlier bubble would end the process
	VirtualAlone(t, func(t *testing.T) {
		w := newWorld(t)
		do := p.workload.prepare(w)
		defer w.heal()
		for i := range 14 {
			Check(t, serve(do, i, defaultTimeout)) // the workload works while nothing disturbs it
		}
		p.condition.begin(w)
		err = p.run(w, do)
	})
	return err
}

// run starts a call after each gap, whether or not the earlier calls have ended. Virtual time stands still during a
// measurement, so the traffic has no pause.
func (p pair) run(w *world, do call) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	gap := cmp.Or(p.gap, defaultGap)
	timeout := cmp.Or(p.workload.timeout, defaultTimeout)
	n := int(cmp.Or(p.period, max(defaultPeriod, 2*timeout)) / gap)
	var m meter
	var doubts []error
	for period := range periods {
		for i := period * n; i < (period+1)*n; i++ {
			calls.Go(func() {
				if serve(do, i, timeout) == nil {
					w.count(&w.tally.Succeeded)
				} else {
					w.count(&w.tally.Failed)
				}
			})
			time.Sleep(gap)
			m.countGoroutines()
		}
		synctest.Wait()
		m.endPeriod()
		if events := w.takeTally(); period > 0 { // the first period also has events from before the condition
			doubts = append(doubts, p.prove(w, events))
		}
	}
	w.t.Logf("N = %d: %v", n, &m)
	return errors.Join(m.verdict(), cmp.Or(doubts...))
}

// prove returns an error unless the workload has run under the condition during a period.
func (p pair) prove(w *world, period tally) error {
	mayFail := p.condition.breaks&p.workload.needs != 0
	switch {
	case !p.condition.held(w, period):
		return fmt.Errorf("%w: the workload has not met the condition: %+v", errNotExercised, period)
	case period.Succeeded+period.Failed == 0:
		return fmt.Errorf("%w: no call has ended: %+v", errNotExercised, period)
	case period.Succeeded == 0 && !mayFail:
		return fmt.Errorf("%w: all calls have failed: %+v", errNotExercised, period)
	}
	return nil
}

type requestKey struct{}

// serve makes a call with the context of a request.
func serve(do call, i int, timeout time.Duration) error {
	ctx := context.WithValue(context.Background(), requestKey{}, new([requestBytes]byte))
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return do(ctx, i)
}
