package fetch_test

import (
	"cmp"
	"errors"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/testenv/stagetest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/localcache"
)

var errDown = errors.New("the server is down")

func newFetcher(t *testing.T, c *stagetest.Cache, pl *miss.Plan) *fetch.Fetcher {
	return new(fetch.New(&c.Fetching, pl, new(miss.LoanOf(t.Context(), c.Contexts))))
}

func TestAReplyDecidesTheNextStep(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		stored   string
		outage   error
		strategy *store.Strategy
		noLoader bool

		step fetch.Step
		err  error // of a flight that finishes
		inL1 string
	}{
		"a value":                    {stored: "v", step: fetch.Finish, inL1: "v"},
		"a value with NoStore":       {stored: "v", strategy: &store.NoStoreStrategy, step: fetch.Finish},
		"a not-found result":         {stored: l2.AbsentMarker, step: fetch.Finish, err: errs.ErrNotFound},
		"an undecodable value":       {stored: stagetest.Undecodable, step: fetch.TakeLease},
		"nothing":                    {step: fetch.TakeLease},
		"nothing with NoStore":       {strategy: &store.NoStoreStrategy, step: fetch.LoadWithoutLease},
		"nothing without a loader":   {noLoader: true, step: fetch.Finish, err: errs.ErrNotFound},
		"nothing with NoLoad":        {strategy: &store.NoLoadStrategy, noLoader: true, step: fetch.Finish, err: errs.ErrNotCached},
		"a lease":                    {stored: l2.NewLease(""), step: fetch.WaitForLease},
		"an outage":                  {outage: errDown, step: fetch.LoadWithoutLease},
		"an outage without a loader": {outage: errDown, noLoader: true, step: fetch.Finish, err: errs.ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				c := stagetest.New(t)
				if test.stored != "" {
					c.Redis.Set("k", test.stored, time.Hour)
				}
				c.Redis.Fail(test.outage)
				pl := c.Plan(cmp.Or(test.strategy, &store.LeaseStrategy))
				if test.noLoader {
					pl.DropLoads()
				}
				fetcher := newFetcher(t, c, pl)
				f := c.NewFetch(fetcher, "k")
				fetcher.Fetch(t.Context(), []*fetch.Fetch{f})
				step, o := fetcher.Resolve(t.Context(), f, false)
				if step != test.step || step == fetch.Finish && !errors.Is(o.Err, test.err) || c.InL1("k") != test.inL1 {
					t.Errorf("step %d with the error %v, and L1 holds %q", step, o.Err, c.InL1("k"))
				}
				if f.Ended() {
					t.Error("the stage has ended the flight")
				}
			})
		})
	}
}

func TestAnInvalidationKeepsTheReplyOutOfL1UntilTheTokenIsRenewed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		c.Redis.Set("k", "old", time.Hour)
		fetcher := newFetcher(t, c, c.Plan(&store.LeaseStrategy))
		f := c.NewFetch(fetcher, "k")
		fetcher.Fetch(t.Context(), []*fetch.Fetch{f})
		c.Redis.Set("k", "new", time.Hour)
		c.Push("k")
		if _, o := fetcher.Resolve(t.Context(), f, false); o.Err != nil || c.InL1("k") != "" {
			t.Fatalf("the error is %v, and L1 holds %q", o.Err, c.InL1("k"))
		}
		if c.Rejections.Of(f.Key) == nil {
			t.Error("Explain has no reason")
		}

		if renewed := fetcher.TurnToPrimary(f); !renewed {
			t.Fatal("the token is not renewed")
		}
		fetcher.FetchAfterWait(t.Context(), f)
		if _, o := fetcher.Resolve(t.Context(), f, true); !o.Followed || c.InL1("k") != "new" {
			t.Errorf("the outcome is %+v, and L1 holds %q", o, c.InL1("k"))
		}
	})
}

// A new token would make the running load's result too old for the flight.
func TestARunningLoadPreventsANewToken(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		fetcher := newFetcher(t, c, c.Plan(&store.LeaseStrategy))
		f := c.NewFetch(fetcher, "k")
		c.Board.Loads.Claim(f.Key, trace.SpanContext{}, miss.SharedResult{})
		c.Push("k")
		if renewed := fetcher.TurnToPrimary(f); renewed {
			t.Error("the token is renewed")
		}
	})
}

func TestAMissingKeyEvictsItsOlderEntry(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		fetcher := newFetcher(t, c, c.Plan(&store.LeaseStrategy))
		for _, want := range []string{"v", ""} {
			c.Redis.Set("k", want, time.Duration(len(want))*time.Hour) // the push of the deletion is late
			f := c.NewFetch(fetcher, "k")
			fetcher.NoteOlderEntry(f, localcache.Stale)
			fetcher.Fetch(t.Context(), []*fetch.Fetch{f})
			fetcher.Resolve(t.Context(), f, false)
			c.Board.Flights.Publish(&f.Flight, func() {})
			if got := c.InL1("k"); got != want {
				t.Errorf("L1 holds %q, want %q", got, want)
			}
		}
	})
}

func TestAKnownMissSkipsItsFetch(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		pl := c.Plan(&store.LeaseStrategy)
		pl.KnownMiss = true
		fetcher := newFetcher(t, c, pl)
		f := c.NewFetch(fetcher, "k")
		if replied := fetcher.Fetch(t.Context(), []*fetch.Fetch{f}); replied || f.Step != fetch.TakeLease {
			t.Errorf("replied is %t, and the step is %d", replied, f.Step)
		}
		if sent := c.Redis.Commands(); sent != "" {
			t.Errorf("Redis has got: %s", sent)
		}
	})
}
