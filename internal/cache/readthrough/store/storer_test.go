package store_test

import (
	"errors"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/testenv/stagetest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/internal/values/erased"
)

var errDown = errors.New("down")

// A trial is one attempt for the key "k" after its fetch. Its test plays the driver.
type trial struct {
	*stagetest.Cache
	t       *testing.T
	storer  store.Storer
	attempt *store.Attempt
	all     []*store.Attempt
}

func newTrial(t *testing.T, c *stagetest.Cache, s *store.Strategy) *trial {
	pl, caller := c.Plan(s), new(miss.LoanOf(t.Context(), c.Contexts))
	fetcher := new(fetch.New(&c.Fetching, pl, caller))
	f := c.NewFetch(fetcher, "k")
	fetcher.Fetch(t.Context(), []*fetch.Fetch{f})
	fetcher.Resolve(t.Context(), f, false)
	claim, _ := c.Board.Loads.Claim(f.Key, trace.SpanContext{}, miss.SharedResult{Status: new(miss.Status)})
	a := &store.Attempt{Fetch: f, Claim: claim}
	return &trial{c, t, store.New(&c.Storing, pl, s, caller, fetcher), a, []*store.Attempt{a}}
}

func (r *trial) acquire(joinsBatch bool) store.Step {
	r.storer.Acquire(r.t.Context(), r.all)
	return r.storer.NextStep(r.t.Context(), r.attempt, joinsBatch)
}

// load stores the result of a load, during which something else may happen.
func (r *trial) load(err error, during func()) {
	r.storer.BeginLoad(r.all)
	if during != nil {
		during()
	}
	r.attempt.SetOutcome(miss.Outcome{Value: erased.Of(new("loaded")), Err: err})
	r.storer.PrepareResult(r.attempt)
	r.storer.Store(r.t.Context(), r.all)
	r.storer.Unlock(r.t.Context(), r.all)
}

func (r *trial) expect(inRedis, inL1 string) {
	r.t.Helper()
	if got := r.Redis.Get("k"); got != inRedis || r.InL1("k") != inL1 {
		r.t.Errorf("Redis holds %q and L1 %q, want %q and %q", got, r.InL1("k"), inRedis, inL1)
	}
	if stored := r.attempt.Outcome.Stored; stored != (inRedis == "loaded") {
		r.t.Errorf("Stored is %t", stored)
	}
	if r.attempt.Ended() || r.Board.Loads.Running(r.attempt.Key) == nil {
		r.t.Error("the stage has ended the flight, or released its claim")
	}
}

func TestAResultReplacesItsLease(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		r := newTrial(t, stagetest.New(t), &store.LeaseStrategy)
		if step := r.acquire(false); step != store.LoadLeased || r.Redis.Get("k") != r.attempt.Marker {
			t.Fatalf("step %d, and Redis holds %q", step, r.Redis.Get("k"))
		}
		var duringLoad uint64
		r.load(nil, func() { duringLoad = r.Board.Clock.Load() })
		r.expect("loaded", "")
		if r.attempt.ValidAt <= duringLoad {
			t.Error("the lease has stood, but the result answers no flight that began during the load")
		}
	})
}

func TestAWriteDuringTheLoadWins(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		r := newTrial(t, stagetest.New(t), &store.LeaseStrategy)
		r.acquire(false)
		var duringLoad uint64
		r.load(nil, func() {
			r.Redis.Set("k", "written", time.Hour)
			duringLoad = r.Board.Clock.Load()
		})
		r.expect("written", "")
		if r.attempt.ValidAt > duringLoad {
			t.Error("the result answers a flight that began after the write")
		}
	})
}

func TestAFailedLoadRestoresTheOldValue(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		c.Redis.Set("k", stagetest.Undecodable, time.Hour)
		r := newTrial(t, c, &store.LeaseStrategy)
		r.acquire(false)
		r.load(errDown, nil)
		if got := c.Redis.Get("k"); got != stagetest.Undecodable {
			t.Errorf("Redis holds %q", got)
		}
	})
}

func TestALostLeaseWaitsOrLoadsUncached(t *testing.T) {
	for joinsBatch, want := range map[bool]store.Step{false: store.AwaitHolder, true: store.LoadWithBatch} {
		virtualtime.Test(t, func(t *testing.T) {
			r, other := newTrial(t, stagetest.New(t), &store.LeaseStrategy), l2.NewLease("")
			r.Redis.Set("k", other, time.Minute)
			if step := r.acquire(joinsBatch); step != want {
				t.Fatalf("step %d, want %d", step, want)
			}
			if joinsBatch {
				r.load(nil, nil)
			}
			r.expect(other, "")
		})
	}
}

func TestOnlyL1CachesTheResultOfAnOutage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		r := newTrial(t, stagetest.New(t), &store.LeaseStrategy)
		r.Redis.Fail(errDown)
		if step := r.acquire(false); step != store.LoadUnleased {
			t.Fatalf("step %d", step)
		}
		r.load(nil, nil)
		r.expect("", "loaded")
		time.Sleep(r.MaxStaleness)
		if r.L1.HoldsL1Only(r.attempt.Key) {
			t.Error("L1 serves the result beyond MaxStaleness")
		}
	})
}

func TestWithoutMarkersAnOwnWritePreventsTheStore(t *testing.T) {
	for written, want := range map[bool]string{false: "loaded", true: ""} {
		virtualtime.Test(t, func(t *testing.T) {
			c := stagetest.New(t)
			c.NoMarkers = true
			r := newTrial(t, c, &store.NoMarkersStrategy)
			r.storer.Acquire(t.Context(), r.all)
			r.load(nil, func() {
				if written {
					miss.MarkOverwritten(r.attempt.Claim)
				}
			})
			r.expect(want, "")
		})
	}
}

func TestARefreshLeavesTheOldValueReadable(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		c.EnableRefreshes()
		c.Redis.Set("k", "old", time.Minute)
		r := newTrial(t, c, &store.RefreshStrategy)
		r.acquire(false)
		r.storer.FetchLocked(t.Context(), r.all)
		if !r.storer.ConfirmDue(t.Context(), r.attempt, 1) {
			t.Fatal("the value is not due")
		}
		r.load(nil, func() { r.expect("old", "") })
		r.expect("loaded", "")
	})
}
