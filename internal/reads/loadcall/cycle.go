package loadcall

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// Loaders that read caches can deadlock:
//
//  1. The loader of A reads B, and waits for the flight of B.
//  2. The flight of B waits for the loader of B.
//  3. The loader of B reads A, and waits for the flight of A, which waits for the loader of A.
//
// Both loaders would hang until LoadTimeout. So every wait inside a loader is recorded, and the wait that closes a
// cycle fails with ErrLoadCycle.

// waitGraph guards the record of which loader waits for which flight, across all caches of the process.
var waitGraph sync.Mutex

// A Claim represents a load in the graph that detects deadlocks between loaders.
type Claim struct {
	call *Call // nil until the loader is called; guarded by waitGraph; an ended call points only to its outer calls
}

// A Waiter represents a flight in that graph.
type Waiter struct {
	blocker atomic.Pointer[Claim] // the load that the flight waits for; BlockOn sets it, and Unblock clears it
}

// A wait is a read inside a loader that waits for a flight.
type wait struct {
	flight *Waiter
	cancel context.CancelCauseFunc
}

// setWaits replaces the waits of a loader call. It tells the limiter whether the loader is blocked, so that nested
// loads may use its slot. The caller holds waitGraph.
func (c *Call) setWaits(waits []*wait) {
	if !c.ended.Load() {
		c.runner.Slots.block(min(len(waits), 1) - min(len(c.waits), 1))
	}
	c.waits = waits
}

// checkNesting returns an ErrLoadCycle if a running outer call of the same cache has one of this call's keys, or if the
// calls are nested too deeply.
func (c *Call) checkNesting() error {
	depth := 0
	for outer := c.parent; outer != nil; outer = outer.parent {
		depth++
		isOuterKey := func(key string) bool { return slices.Contains(outer.keys, key) }
		if outer.runner == c.runner && !outer.ended.Load() && slices.ContainsFunc(c.keys, isOuterKey) {
			return outer.cycle()
		}
	}
	if limit := c.runner.config.maxDepth; limit > 0 && depth > limit {
		return fmt.Errorf("%w: cache %q: computations are nested more than %d deep: end the recursion",
			errs.ErrLoadCycle, c.runner.config.Cache, limit)
	}
	return nil
}

func (c *Call) cycle() error {
	keys := fmt.Sprintf("%.100q", c.keys[0])
	if len(c.keys) > 1 {
		keys += fmt.Sprintf(" and %d more", len(c.keys)-1)
	}
	config := &c.runner.config
	return fmt.Errorf("%w: %s of %s in the cache %q %s",
		errs.ErrLoadCycle, config.function, keys, config.Cache, config.cycle)
}

// visit calls do for each wait of the load's loader, and of all loaders that it waits for. The caller holds waitGraph.
func (l *Claim) visit(seen map[*Call]bool, do func(*Call, *wait)) {
	if l == nil || l.call == nil || l.call.ended.Load() || seen[l.call] {
		return
	}
	seen[l.call] = true
	for _, w := range l.call.waits {
		do(l.call, w)
		w.flight.blocker.Load().visit(seen, do)
	}
}

// Watch records that a loader's read waits for the flight, until release is called. Outside a loader it does nothing.
// The returned context ends with an ErrLoadCycle if the flight waits for that same loader, already or later.
func (f *Waiter) Watch(ctx context.Context) (_ context.Context, release func()) {
	call := CallOf(ctx)
	if call == nil {
		return ctx, func() {}
	}
	ctx, cancel := background.WithCancelCause(ctx)
	waitGraph.Lock()
	defer waitGraph.Unlock()
	seen := make(map[*Call]bool)
	if f.blocker.Load().visit(seen, func(*Call, *wait) {}); seen[call] {
		cancel(call.cycle())
		return ctx, func() {}
	}
	w := &wait{f, cancel}
	call.setWaits(append(call.waits, w))
	return ctx, func() {
		cancel(context.Canceled)
		waitGraph.Lock()
		defer waitGraph.Unlock()
		call.setWaits(slices.DeleteFunc(call.waits, func(other *wait) bool { return other == w }))
	}
}

// BlockOn records that the flight waits for a load. If that load's loader waits for the flight too, directly or through
// other loaders, its read fails with an ErrLoadCycle.
func (f *Waiter) BlockOn(load *Claim) {
	waitGraph.Lock()
	defer waitGraph.Unlock()
	f.blocker.Store(load)
	load.visit(make(map[*Call]bool), func(call *Call, w *wait) {
		if w.flight == f {
			w.cancel(call.cycle())
		}
	})
}

// Unblock undoes BlockOn for a flight that has ended, so that the flight does not keep the load alive. It takes no
// lock, because every flight calls it, and removing a wait cannot close a cycle.
func (f *Waiter) Unblock() { f.blocker.Store(nil) }
