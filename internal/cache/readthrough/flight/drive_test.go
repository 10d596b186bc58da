package flight_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/flight"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/testenv/stagetest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/localcache"
)

// A reader plays package readthrough for the key "k".
type reader struct {
	flight.Driver
	flight *flight.Flight
	key    localcache.Key
}

func (r *reader) Unanswered() []localcache.Key { return []localcache.Key{r.key} }

// read starts a flight of its own, and returns when all goroutines are blocked.
func read(t *testing.T, c *stagetest.Cache, s *store.Strategy) *reader {
	r, pl, lookup := new(reader), c.Plan(s), c.Lookup("k")
	r.key = lookup.Hash
	r.Init(&c.Env, pl, s, trace.SpanContext{}, miss.LoanOf(t.Context(), c.Contexts))
	r.Enter(r, 1)
	t.Cleanup(func() { r.RemoveReader(context.Background()) })
	leads := true
	if s.Shared() {
		r.flight, leads = r.Join(lookup)
	} else {
		r.flight = r.LeadUnshared(lookup)
	}
	if !leads {
		t.Fatal("the read has joined another flight")
	}
	r.Drive(t.Context(), []*flight.Flight{r.flight})
	synctest.Wait()
	return r
}

func (r *reader) expectState(t *testing.T, want miss.State) {
	t.Helper()
	if got := r.flight.Status.Get().State; got != want || r.flight.Ended() {
		t.Fatalf("the state is %d, want %d; ended is %t", got, want, r.flight.Ended())
	}
}

// outcome returns how the flight has ended, and checks that it has left no claim behind.
func (r *reader) outcome(t *testing.T) miss.Outcome {
	t.Helper()
	synctest.Wait()
	if !r.flight.Ended() || r.Board.Loads.Running(r.key) != nil {
		t.Fatalf("the flight or its load still runs, in the state %d", r.flight.Status.Get().State)
	}
	return r.flight.Published
}

func (r *reader) expectValue(t *testing.T, want string) {
	t.Helper()
	if o := r.outcome(t); o.Err != nil || erased.As[string](o.Value) != want {
		t.Errorf("got %q, %v, want %q", erased.As[string](o.Value), o.Err, want)
	}
}

func expectCommands(t *testing.T, c *stagetest.Cache, want string) {
	t.Helper()
	if got := c.Redis.Commands(); got != want {
		t.Errorf("Redis has got %q, want %q", got, want)
	}
}

// gateLoads makes each load wait for its value.
func gateLoads(c *stagetest.Cache) chan<- string {
	values := make(chan string)
	c.Load = stagetest.Loader(func(context.Context, string) (string, error) { return <-values, nil })
	return values
}

func TestAFetchedValueNeedsNoGoroutine(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		c.Redis.Set("k", "v", time.Hour)
		r := read(t, c, &store.LeaseStrategy)
		r.expectValue(t, "v")
		if !r.RanInline() {
			t.Error("the read has left its caller's goroutine")
		}
	})
}

func TestAMissLeasesBeforeItLoads(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		values := gateLoads(c)
		r := read(t, c, &store.LeaseStrategy)
		r.expectState(t, miss.Loading)
		expectCommands(t, c, "fetch k, lease k")
		values <- "v"
		r.expectValue(t, "v")
		expectCommands(t, c, "fetch k, lease k, replace k")
	})
}

func TestAFlightWaitsForTheLeaseOfAnotherNode(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		c.Redis.Set("k", l2.NewLease(""), time.Minute)
		r := read(t, c, &store.LeaseStrategy)
		r.expectState(t, miss.AwaitingLease)
		c.Redis.Set("k", "theirs", time.Hour)
		c.Push("k")
		r.expectValue(t, "theirs")
		expectCommands(t, c, "fetch k, fetch k")
	})
}

func TestALaterFlightTakesTheLoadWhoseLeaseItHasFound(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		values := gateLoads(c)
		first := read(t, c, &store.LeaseStrategy)
		c.Push("k") // of the lease
		second := read(t, c, &store.LeaseStrategy)
		second.expectState(t, miss.AwaitingLoad)
		values <- "v"
		first.expectValue(t, "v")
		second.expectValue(t, "v")
		expectCommands(t, c, "fetch k, lease k, fetch k, replace k")
	})
}

func TestAFlightAfterADeletionLoadsAgain(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		values := gateLoads(c)
		read(t, c, &store.LeaseStrategy)
		c.Redis.Set("k", "", 0)
		c.Push("k")
		later := read(t, c, &store.LeaseStrategy)
		later.expectState(t, miss.AwaitingLoad)
		values <- "old"
		values <- "new"
		later.expectValue(t, "new")
	})
}

func TestAPanicOfTheCodecLeavesNoLease(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		c.Codec.Marshal = func(erased.Value) ([]byte, error) { panic("a fault") }
		if o := read(t, c, &store.LeaseStrategy).outcome(t); !errors.Is(o.Err, stagetest.ErrPanicked) {
			t.Errorf("the error is %v", o.Err)
		}
		expectCommands(t, c, "fetch k, lease k, release k")
	})
}

func TestAWriterGetsItsMarker(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		o := read(t, c, &store.UpdateStrategy).outcome(t)
		if o.Err != nil || !l2.IsWriteMarker(o.Reply.Data) || string(o.Reply.Data) != c.Redis.Get("k") {
			t.Errorf("the outcome is %+v, and Redis holds %q", o, c.Redis.Get("k"))
		}
	})
}

func TestTheMarkerOfAWriterThatHasLeftIsReleased(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		values := gateLoads(c)
		r := read(t, c, &store.UpdateStrategy)
		r.Abandon(r.flight, context.Canceled)
		values <- "v"
		if o := r.outcome(t); !errors.Is(o.Err, context.Canceled) {
			t.Errorf("the error is %v", o.Err)
		}
		expectCommands(t, c, "fetch k, lease k, release k")
	})
}

// renewing is a Redis in which another node finishes its refresh just before this node gets the lock.
type renewing struct{ *stagetest.Redis }

func (r renewing) TakeLeases(ctx context.Context, leases []l2.Lease, ttl time.Duration) {
	r.Set("k", "theirs", time.Hour)
	r.Redis.TakeLeases(ctx, leases, ttl)
}

func TestARefreshConfirmsAfterItsLock(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		c.EnableRefreshes()
		c.Storing.Leases = renewing{c.Redis}
		c.Redis.Set("k", "old", time.Minute)
		read(t, c, &store.RefreshStrategy).outcome(t)
		expectCommands(t, c, "fetch k, lease lock of k, fetch k, replace lock of k")
		if loads := c.Counts.Loads.Load(); loads != 0 {
			t.Errorf("%d loads", loads)
		}
	})
}
