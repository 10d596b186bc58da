package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

const (
	bound = 300 * time.Millisecond // Options.MaxStaleness of the nodes with RequireBus
	lag   = 1500 * time.Millisecond

	smallFleet, largeFleet = 10, 100

	// The required figures, besides that no read exceeds the bound.
	maxGrowth     = 12
	maxFenceTrips = 3
)

// A boundResult is what one system showed with RequireBus.
type boundResult struct {
	name      string
	unbounded outcome // under the lag, without RequireBus
	episodes  []episode

	wired                bool // the rest is known
	fenceTrips           int
	idleSmall, idleLarge traffic // what RequireBus adds
}

// traffic is what a whole fleet causes in a second. Deliveries count in bytes, because one read of a socket may return many.
type traffic struct{ requests, received float64 }

func (t traffic) minus(other traffic) traffic {
	return traffic{t.requests - other.requests, t.received - other.received}
}

func (r boundResult) growth() traffic {
	return traffic{r.idleLarge.requests / r.idleSmall.requests, r.idleLarge.received / r.idleSmall.received}
}

// total sums up the episodes.
func (r boundResult) total() (o outcome) {
	for _, e := range r.episodes {
		o.stale, o.reads, o.beyond = max(o.stale, e.stale), o.reads+e.reads, o.beyond+e.beyond
	}
	return o
}

// missed returns an error for each required figure that is not met.
func (r boundResult) missed() (err error) {
	require := func(met bool, format string, args ...any) {
		if !met {
			err = errors.Join(err, fmt.Errorf("%s: %s", r.name, fmt.Sprintf(format, args...)))
		}
	}
	total, growth := r.total(), r.growth()
	require(total.beyond == 0, "%d reads exceeded the bound of %v, the worst by %v", total.beyond, bound, total.stale-bound)
	require(!r.wired || r.fenceTrips <= maxFenceTrips, "an idle Fence takes %d round trips, and may take %d", r.fenceTrips, maxFenceTrips)
	require(!r.wired || growth.requests <= maxGrowth && growth.received <= maxGrowth,
		"idle requests grow %.1f× and deliveries %.1f×, and may grow %d×", growth.requests, growth.received, maxGrowth)
	return err
}

func measureBound(ctx context.Context, name string, phase time.Duration) (r boundResult, err error) {
	f, err := openFleet(ctx, name)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, f.close(context.WithoutCancel(ctx))) }()
	r.name, r.wired = name, name != "memory"
	if r.wired {
		if r.idleSmall, r.idleLarge, err = f.addedIdleTraffic(ctx, phase); err != nil {
			return r, err
		}
	}

	f.mayLag, f.bound, f.heartbeat = true, 0, 0
	if err := f.grow(ctx, nodes); err != nil {
		return r, err
	}
	if r.unbounded, err = f.watchWarm(ctx, func() error { return f.lagBehind(ctx, phase) }); err != nil {
		return r, err
	}
	if err := f.empty(ctx); err != nil {
		return r, err
	}

	f.bound = bound
	if r.episodes, err = f.underFaults(ctx, phase, r.wired); err != nil || !r.wired {
		return r, err
	}
	r.fenceTrips, err = f.fenceTrips(ctx)
	return r, err
}

// underFaults watches a fleet while the broker lags, while a node is cut off, and while the broker restarts. Only a node with a wire can be cut off.
func (f *fleet) underFaults(ctx context.Context, phase time.Duration, wired bool) (episodes []episode, err error) {
	if err := f.grow(ctx, nodes); err != nil {
		return nil, err
	}
	for _, fault := range []struct {
		name    string
		do      func(context.Context, time.Duration) error
		applies bool
	}{{"lag", f.lagBehind, true}, {"cut off", f.cutOff, wired}, {"restart", f.restart, true}} {
		if !fault.applies {
			continue
		}
		// Reads and writes go on after the fault, because a reconnect may bring stale entries back.
		o, err := f.watchWarm(ctx, func() error {
			return errors.Join(fault.do(ctx, phase), f.awaitLive(ctx), background.Pause(ctx, 2*bound))
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", fault.name, err)
		}
		episodes = append(episodes, episode{f.system.Name, fault.name, o})
	}
	return episodes, nil
}

// lagBehind delays what the last node receives, for a phase.
func (f *fleet) lagBehind(ctx context.Context, phase time.Duration) error {
	wire := f.nodes[nodes-1].wire
	f.system.Lag(lag, wire)
	defer f.system.Lag(0, wire)
	return background.Pause(ctx, phase)
}

// watchWarm is watch after every L1 has come to hold every item. An empty L1 would keep any bound.
func (f *fleet) watchWarm(ctx context.Context, meanwhile func() error) (outcome, error) {
	loads := func() (sum uint64) {
		for _, n := range f.nodes {
			sum += n.client.Stats().Caches[n.cache.Name()].Loads
		}
		return sum
	}
	if err := await(ctx, "L1 does not keep the items", func() bool {
		before := loads()
		return f.settle(ctx) == nil && loads() == before
	}); err != nil {
		return outcome{}, err
	}
	return f.watch(ctx, meanwhile)
}

func (f *fleet) awaitLive(ctx context.Context) error {
	for _, n := range f.nodes {
		if err := await(ctx, "a node does not reconnect", func() bool { return n.client.Health().Ready }); err != nil {
			return err
		}
	}
	return nil
}

func await(ctx context.Context, failure string, condition func() bool) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, patience, errors.New(failure))
	defer cancel()
	for err == nil && !condition() {
		err = background.Pause(ctx, 10*time.Millisecond)
	}
	return err
}

// fenceTrips counts the round trips of Fence by its duration, on a wire whose lag dwarfs all else. It takes the median, because a call may have to
// wait for a heartbeat.
func (f *fleet) fenceTrips(ctx context.Context) (int, error) {
	const trip, tries = 40 * time.Millisecond, 9
	// Under a short bound, heartbeats would keep this slow wire busy.
	f.bound = time.Minute
	if err := errors.Join(f.empty(ctx), f.grow(ctx, 1)); err != nil {
		return 0, err
	}
	n := f.nodes[0]
	f.system.Lag(trip, n.wire)
	defer f.system.Lag(0, n.wire)
	var took measure.Samples
	for range tries {
		if err := background.Pause(ctx, 3*trip); err != nil {
			return 0, err
		}
		began := time.Now()
		if err := n.client.Fence(ctx); err != nil {
			return 0, err
		}
		took = append(took, time.Since(began))
	}
	return int(took.Median().Round(trip) / trip), nil
}

// addedIdleTraffic returns the traffic of idle fleets with RequireBus, less that of the same fleets without it.
func (f *fleet) addedIdleTraffic(ctx context.Context, phase time.Duration) (small, large traffic, err error) {
	// The bus's own heartbeats go from every node to every node, with or without RequireBus. Their jitter would drown the difference.
	f.heartbeat = time.Hour
	baseSmall, baseLarge, err := f.idleTraffic(ctx, phase)
	if err != nil {
		return small, large, err
	}
	f.bound = time.Second // the default
	small, large, err = f.idleTraffic(ctx, phase)
	return small.minus(baseSmall), large.minus(baseLarge), err
}

func (f *fleet) idleTraffic(ctx context.Context, phase time.Duration) (small, large traffic, err error) {
	if small, err = f.idle(ctx, smallFleet, phase); err == nil {
		large, err = f.idle(ctx, largeFleet, phase)
	}
	return small, large, errors.Join(err, f.empty(ctx))
}

// idle grows the fleet, and measures its traffic once the greetings of the new nodes have passed. It takes the median of several periods, because
// the long polls and metadata requests of nodes that started together come in rare bursts.
func (f *fleet) idle(ctx context.Context, size int, phase time.Duration) (traffic, error) {
	sum := func() (t traffic) {
		for _, n := range f.nodes {
			t.requests += float64(n.wire.Requests())
			t.received += float64(n.wire.Received())
		}
		return t
	}
	if err := errors.Join(f.grow(ctx, size), background.Pause(ctx, phase/3)); err != nil {
		return traffic{}, err
	}
	const periods = 5
	var requests, received []float64
	for range periods {
		before, began := sum(), time.Now()
		if err := background.Pause(ctx, phase/(periods+1)); err != nil {
			return traffic{}, err
		}
		t, seconds := sum().minus(before), time.Since(began).Seconds()
		requests, received = append(requests, t.requests/seconds), append(received, t.received/seconds)
	}
	slices.Sort(requests)
	slices.Sort(received)
	return traffic{requests[periods/2], received[periods/2]}, nil
}
