package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// In the topology "bus", a node's link wire leads to the broker. So the faults of onNetwork make its bus lag, stop
// responding and disconnect.
// Only nodes write, and L2 loses nothing: a bus announces neither the writes of other programs nor a loss.

// losslessFaults are the faults of onServer that befall L2.
var losslessFaults = []string{"all clients killed", "server stopped", "server killed, data kept", "clients paused", "writes paused"}

// onBroker lists what befalls the Redis that carries the streams. The first fault has a lane of its own, because it meets a full L1 and flushes nothing.
var onBroker = []namedFault{
	{"broker lags", func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		lag := forward.Fault{Latency: milliseconds(100 + e.strength()%1500)}
		return onWires([]*wire{f.wires[e.Node].link}, func(w *wire) error { return w.impair(ctx, lag, down) }, (*wire).cure)
	}},
	{"broker stopped", func(_ context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return func(context.Context) error { return f.broker.Resume() }, f.broker.Pause()
	}},
	{"broker killed, data kept", func(_ context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		f.broker.Kill()
		return f.broker.Restart, nil
	}},
	{"broker killed, data lost", func(_ context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		f.broker.Kill()
		return f.broker.RestartEmpty, nil
	}},
	{"broker's clients killed", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return nil, rig.KillClients(ctx, f.broker, "")
	}},
	{"streams trimmed", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		const trim = `for _, key in ipairs(redis.call('KEYS', '*')) do redis.pcall('XTRIM', key, 'MAXLEN', 0) end`
		return nil, rig.Do(ctx, f.broker, "EVAL", trim, "0")
	}},
}

func startBusFleet(ctx context.Context, seed uint64, onViolation func(oracle.Violation)) (f *fleet, err error) {
	f = newFleet(onBus, seed)
	f.oracle = oracle.New(oracle.Options{Keys: keyCount, Nodes: nodesOf(onBus), Retain: retain, Sourced: atSource, Announced: true, OnViolation: onViolation})
	defer func() {
		if err != nil {
			err = errors.Join(err, f.close())
		}
	}()
	f.running.Go(f.orders.Run)
	if err := f.startServers(ctx, onBus); err != nil {
		return f, err
	}
	if f.broker, err = redistest.Run(ctx, redistest.Config{Persistent: true}); err != nil {
		return f, err
	}
	if f.outsider, err = rueidis.NewClient(f.outsideOption()); err != nil {
		return f, err
	}
	if f.direct, err = newDirect(f); err != nil {
		return f, err
	}
	f.bystanders.redis = f.outsider
	if err := f.bystanders.plant(ctx); err != nil {
		return f, err
	}
	f.writers = &writers{oracle: f.oracle, source: f.source, redis: f.outsider, nodesOnly: true}
	if err := f.writers.fill(ctx); err != nil {
		return f, err
	}
	for id := range nodesOf(onBus) {
		if err := f.startBusNode(ctx, id); err != nil {
			return f, fmt.Errorf("chaos: node %d: %w", id, err)
		}
	}
	f.writers.nodes = f.nodes
	return f, nil
}

func (f *fleet) startBusNode(ctx context.Context, id int) (err error) {
	var w nodeWires
	if w.data, err = newWire(fmt.Sprintf("data %d", id), rig.Loopback, f.primary().Addr); err != nil {
		return err
	}
	if w.link, err = newWire(fmt.Sprintf("bus %d", id), rig.Loopback, f.broker.Addr); err != nil {
		return errors.Join(err, w.data.close())
	}
	f.wires = append(f.wires, w)
	config := nodeConfigs[id]
	config.ID, config.Tracking, config.Wires = id, nearcache.RequireBus, w.addresses()
	config.Overwrites = readersOverwrite(f.seed)
	n, err := awaitNode(ctx, config, f.login, f.source)
	if err != nil {
		return err
	}
	f.nodes = append(f.nodes, n)
	return n.openViews(ctx, allInputs)
}

// runOnBus does the rounds and prints what came of it. It reports whether every guarantee was kept.
func runOnBus(ctx context.Context, seed uint64, rounds []round) (kept bool, err error) {
	fmt.Printf("%s, seed %d\n", onBus, seed)
	starting, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	var mu sync.Mutex
	var f *fleet
	shown := 0
	f, err = startBusFleet(starting, seed, func(v oracle.Violation) { // nobody reads before it returns
		mu.Lock()
		defer mu.Unlock()
		if shown++; shown <= shownViolations {
			fmt.Printf("%v%s  seed %d\n", v, f.journal.around(v.Read.Began), seed)
		}
	})
	if err != nil {
		return false, err
	}
	err = errors.Join(f.runOnBus(ctx, rounds), f.close())
	summary, violations := f.busSummary()
	fmt.Print(summary)
	for _, feature := range []oracle.Feature{oracle.Cache, oracle.Derived} {
		if !slices.ContainsFunc(f.oracle.Groups(), func(g *oracle.Group) bool { return g.Feature == feature && g.Local > 0 }) {
			err = errors.Join(err, fmt.Errorf("chaos: L1 answered no read of %q, so the run shows nothing", feature))
		}
	}
	return violations == 0, err
}

// runOnBus is fleet.run for nodes with RequireBus.
func (f *fleet) runOnBus(ctx context.Context, rounds []round) (err error) {
	traffic, stop := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer rig.MustEnd("readers and writers", all.Wait)
	defer stop()
	for _, n := range f.nodes {
		all.Go(func() {
			n.read(traffic, f.seed, func(demand oracle.Demand, bound time.Duration) witness { return f.oracle.Reader(n.ID, demand, bound) })
		})
		all.Go(func() { f.readPages(traffic, n, n.demand(), n.promised()) })
		all.Go(func() { f.readPages(traffic, n, oracle.Fresh, 0, nearcache.Fresh()) })
	}
	all.Go(func() { f.direct.read(traffic, f.seed) })
	all.Go(func() { f.writers.run(traffic, f.seed) })
	for i, r := range rounds {
		if err = f.doLanes(ctx, r); err == nil {
			err = f.calmly(func() error { return f.audit(ctx) })
		}
		if err != nil {
			return fmt.Errorf("round %d: %w", i+1, err)
		}
	}
	return nil
}

func (f *fleet) readPages(ctx context.Context, n *node, demand oracle.Demand, bound time.Duration, options ...nearcache.ReadOption) {
	j := jury{oracle.Derived: f.oracle.ReaderOf(oracle.Derived, n.ID, demand, bound)}
	for pick := newPicker(f.seed, 5<<32|uint64(n.ID)<<16|uint64(demand)); ctx.Err() == nil; n.rest() {
		if n.readPage(ctx, pick.rng.IntN(pageCount), j, options...) != nil {
			n.failedReads.Add(1)
		}
	}
}

// awaitAnnounced waits until no node has a pending invalidation. After that, every node must agree with Redis.
func (f *fleet) awaitAnnounced(ctx context.Context) error {
	return rig.Retry(ctx, func() error {
		for _, n := range f.nodes {
			if pending := n.client.Health().Undelivered; pending.Keys+pending.Prefixes > 0 {
				return fmt.Errorf("chaos: nothing is wrong, and node %d still has pending invalidations: %+v", n.ID, pending)
			}
		}
		return nil
	})
}

func (f *fleet) busSummary() (summary string, violations uint64) {
	counts, groups := f.oracle.Counts(), f.oracle.Groups()
	var b strings.Builder
	fmt.Fprintf(&b, "\nreads checked  %d, %d undecided, %s from L1\n", counts.Reads, counts.Undecided, localShare(groups, f.seed))
	fmt.Fprintf(&b, "writes         %d acknowledged, %d pending or unknown\n\nfaults\n", f.writers.acknowledged.Load(), f.writers.unknown.Load())
	for _, kind := range slices.Sorted(maps.Keys(f.faults)) {
		fmt.Fprintf(&b, "  %-28s %d\n", kind, f.faults[kind].Load())
	}
	fmt.Fprintf(&b, "\nstaleness\n%s\nviolations\n", stalenessTable(groups))
	for _, rule := range oracle.Rules() {
		violations += counts.Violations[rule]
		fmt.Fprintf(&b, "  %-20v %d\n", rule, counts.Violations[rule])
	}
	violations += f.bystanders.harmed.Load()
	b.WriteString(f.bystanders.summary())
	fmt.Fprintln(&b, "\n"+result(counts.Reads, f.injected(), violations, groups, f.seed))
	return b.String(), violations
}
