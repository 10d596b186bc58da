package main

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

const ms = time.Millisecond

// numbered returns a plan in which the field node is a request's position.
func numbered(n int) []plannedRequest {
	plan := make([]plannedRequest, n)
	for i := range plan {
		plan[i].node = i
	}
	return plan
}

func evenly(period time.Duration) pace { return pace{period, inBursts(1), time.Sleep} }

// oneAtATime returns a handler that queues its requests.
func oneAtATime(work func(position int) time.Duration) rateHandler[plannedRequest] {
	busy := make(chan struct{}, 1)
	return func(_ context.Context, r plannedRequest) error {
		busy <- struct{}{}
		time.Sleep(work(r.node))
		<-busy
		return nil
	}
}

func TestRequestsStartOnTimeWhileAHandlerStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, starts := time.Now(), make(measure.Samples, 5)
		handle := oneAtATime(func(position int) time.Duration {
			if position == 1 {
				return 25 * ms
			}
			return 0
		})
		a := generate(numbered(5), evenly(50*ms), func(ctx context.Context, r plannedRequest) error {
			starts[r.node] = time.Since(began)
			return handle(ctx, r)
		})
		if want := (measure.Samples{0, 10 * ms, 20 * ms, 30 * ms, 40 * ms}); !slices.Equal(starts, want) {
			t.Errorf("starts = %v, want %v", starts, want)
		}
		if want := (measure.Samples{0, 25 * ms, 15 * ms, 5 * ms, 0}); !slices.Equal(a.latencies, want) {
			t.Errorf("latencies = %v, want %v", a.latencies, want)
		}
	})
}

func TestLatencyAndDeadlineCountFromThePlannedStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, sleeps := time.Now(), 0
		oversleep := func(d time.Duration) {
			sleeps++
			if sleeps == 2 {
				d += 25 * ms
			}
			time.Sleep(d)
		}
		a := generate(numbered(5), pace{50 * ms, inBursts(1), oversleep}, func(ctx context.Context, r plannedRequest) error {
			deadline, _ := ctx.Deadline()
			if got, want := deadline.Sub(began), time.Duration(r.node)*10*ms+requestTimeout; got != want {
				t.Errorf("request %d has its deadline after %v, want %v", r.node, got, want)
			}
			return nil
		})
		if want := (measure.Samples{0, 25 * ms, 15 * ms, 5 * ms, 0}); !slices.Equal(a.latencies, want) {
			t.Errorf("latencies = %v, want %v", a.latencies, want)
		}
	})
}

func TestABurstIsDueTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, starts := time.Now(), make(measure.Samples, 6)
		threes := pace{60 * ms, inBursts(3), time.Sleep}
		threes.send(len(starts), func(i int, _ time.Time) { starts[i] = time.Since(began) })
		if want := (measure.Samples{0, 0, 0, 30 * ms, 30 * ms, 30 * ms}); !slices.Equal(starts, want) {
			t.Errorf("starts = %v, want %v", starts, want)
		}
	})
}

func TestIndependentArrivalsHaveExponentialGaps(t *testing.T) {
	const n, meanGap = 10_000, ms
	times := independently(1)(n, n*meanGap)
	if !slices.IsSorted(times) || times[n-1] >= n*meanGap {
		t.Fatalf("the times must ascend within the period; the last is %v", times[n-1])
	}
	shorterThan := func(limit time.Duration) (share float64) {
		for i := 1; i < n; i++ {
			if times[i]-times[i-1] < limit {
				share += 1.0 / n
			}
		}
		return share
	}
	wantAbout(t, "gaps below a tenth of the mean", shorterThan(meanGap/10), 0.095, 0.1)
	wantAbout(t, "gaps below the mean", shorterThan(meanGap), 0.632, 0.03)
	if !slices.Equal(times, independently(1)(n, n*meanGap)) {
		t.Error("one seed has given two lists of times")
	}
}

func TestOnlyAGrowingQueueMissesTheRate(t *testing.T) {
	const n = 1000 // in one second
	for name, c := range map[string]struct {
		work func(position int) time.Duration
		kept bool
	}{
		"90 % busy":         {func(int) time.Duration { return ms * 9 / 10 }, true},
		"105 % busy":        {func(int) time.Duration { return ms * 105 / 100 }, false},
		"a slow last reply": {func(i int) time.Duration { return time.Duration(i/(n-1)) * 500 * ms }, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := generate(numbered(n), evenly(time.Second), oneAtATime(c.work)).keptRate(); got != c.kept {
				t.Errorf("%s: keptRate = %v, want %v", name, got, c.kept)
			}
		})
	}
}

func TestErrorsAndLateAnswersAreFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := errors.New("refused")
		a := generate(numbered(4), evenly(40*ms), func(_ context.Context, r plannedRequest) error {
			switch r.node {
			case 1:
				return refused
			case 2:
				time.Sleep(requestTimeout + ms)
			}
			return nil
		})
		if n, first := a.failures(); n != 2 || !errors.Is(first, refused) {
			t.Errorf("failures = %d, %v, want 2, %v", n, first, refused)
		}
	})
}

func TestASeedGivesOnePlanWithExactShares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requests := drawShopRequests(100, batchShare, listShare)
		turn := rateTurn{Seed: 1, Period: time.Second, Writes: 0.1}
		plan := turn.plan(requests)
		if !reflect.DeepEqual(plan, turn.plan(requests)) {
			t.Error("one seed has given two plans")
		}
		turn.Seed++
		if reflect.DeepEqual(plan, turn.plan(requests)) {
			t.Error("two seeds have given one plan")
		}
		if writes := len(lists.Filter(plan, func(r plannedRequest) bool { return r.write })); writes != fixedRate/10 {
			t.Errorf("%d writes, want %d", writes, fixedRate/10)
		}
		var sampled atomic.Int64
		generate(plan, evenly(turn.Period), func(ctx context.Context, _ plannedRequest) error {
			if trace.SpanContextFromContext(ctx).IsSampled() {
				sampled.Add(1)
			}
			return nil
		})
		if got := sampled.Load(); got != fixedRate/100 {
			t.Errorf("%d sampled traces, want %d", got, fixedRate/100)
		}
	})
}
