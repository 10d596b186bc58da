package loadcall

import (
	"context"
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache/internal/errs"
)

// A loader is a running loader call, with the flight that waits for it.
type loader struct {
	ctx    context.Context
	call   *Call
	load   *Claim
	flight Waiter
}

func startLoader(t *testing.T) *loader {
	t.Helper()
	l := &loader{load: new(Claim)}
	var err error
	if l.ctx, l.call, err = new(Limiter).Enter(t.Context(), "test", []string{"k"}, []*Claim{l.load}); err != nil {
		t.Fatal(err)
	}
	l.flight.BlockOn(l.load)
	return l
}

func isCycle(ctx context.Context) bool { return errors.Is(context.Cause(ctx), errs.ErrLoadCycle) }

func TestEnterRejectsAKeyThatAnOuterLoaderIsLoading(t *testing.T) {
	var users, orders Limiter
	outer, call, _ := users.Enter(t.Context(), "users", []string{"a", "b"}, nil)
	inner, _, err := orders.Enter(outer, "orders", []string{"b"}, nil)
	if err != nil {
		t.Fatalf("the same key of another cache: %v", err)
	}
	if _, _, err := users.Enter(inner, "users", []string{"c"}, nil); err != nil {
		t.Errorf("another key of the same cache: %v", err)
	}
	if _, _, err := users.Enter(inner, "users", []string{"c", "b"}, nil); !errors.Is(err, errs.ErrLoadCycle) {
		t.Errorf("the same key: got %v, want ErrLoadCycle", err)
	}
	call.End()
	if _, _, err := users.Enter(inner, "users", []string{"b"}, nil); err != nil {
		t.Errorf("the same key after its loader returned: %v", err)
	}
}

func TestOnlyTheWaitThatClosesACycleFails(t *testing.T) {
	a, b, c := startLoader(t), startLoader(t), startLoader(t)
	ab, _ := b.flight.Watch(a.ctx)
	bc, release := c.flight.Watch(b.ctx)
	ca, _ := a.flight.Watch(c.ctx)
	if ab.Err() != nil || bc.Err() != nil || !isCycle(ca) {
		t.Errorf("the waits ended with %v, %v and %v; want nil, nil and ErrLoadCycle", context.Cause(ab), context.Cause(bc), context.Cause(ca))
	}
	release()
	if ca, _ = a.flight.Watch(c.ctx); ca.Err() != nil {
		t.Errorf("a released wait still counts: %v", context.Cause(ca))
	}
}

func TestAWaitFailsWhenItsFlightLaterDependsOnTheLoader(t *testing.T) {
	l := startLoader(t)
	var flight, unrelated Waiter
	wait, _ := flight.Watch(l.ctx)
	other, _ := unrelated.Watch(l.ctx)
	flight.BlockOn(l.load)
	if !isCycle(wait) || other.Err() != nil {
		t.Errorf("the waits ended with %v and %v; want ErrLoadCycle and nil", context.Cause(wait), context.Cause(other))
	}
}

func TestAGoroutineThatOutlivesItsLoaderIsAnOrdinaryReader(t *testing.T) {
	l := startLoader(t)
	l.call.End()
	if wait, _ := l.flight.Watch(l.ctx); wait != l.ctx {
		t.Error("the wait is watched")
	}
}
