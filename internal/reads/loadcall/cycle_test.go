package loadcall

import (
	"context"
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// A loader is a running loader call, with the flight that waits for it.
type loader struct {
	ctx    context.Context
	call   *Call
	load   *Claim
	flight Waiter
}

func newRunner() *Runner { return &Runner{Slots: new(Limiter), config: Config{Kind: Loader}} }

func startLoader(t *testing.T) *loader {
	t.Helper()
	l := &loader{load: new(Claim)}
	l.call = newRunner().newCall(t.Context(), []string{"k"})
	l.ctx = l.call.begin(t.Context(), []*Claim{l.load})
	l.flight.BlockOn(l.load)
	return l
}

func isCycle(ctx context.Context) bool { return errors.Is(context.Cause(ctx), errs.ErrLoadCycle) }

func TestCallRejectsAKeyThatAnOuterLoaderIsLoading(t *testing.T) {
	users, orders := newRunner(), newRunner()
	enter := func(ctx context.Context, r *Runner, keys ...string) (context.Context, *Call, error) {
		call := r.newCall(ctx, keys)
		return call.begin(ctx, nil), call, call.checkNesting()
	}
	outer, call, _ := enter(t.Context(), users, "a", "b")
	inner, _, err := enter(outer, orders, "b")
	if err != nil {
		t.Fatalf("the same key of another cache: %v", err)
	}
	if _, _, err := enter(inner, users, "c"); err != nil {
		t.Errorf("another key of the same cache: %v", err)
	}
	if _, _, err := enter(inner, users, "c", "b"); !errors.Is(err, errs.ErrLoadCycle) {
		t.Errorf("the same key: got %v, want ErrLoadCycle", err)
	}
	call.end()
	if _, _, err := enter(inner, users, "b"); err != nil {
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
	l.call.end()
	if wait, _ := l.flight.Watch(l.ctx); wait != l.ctx {
		t.Error("the wait is watched")
	}
}
