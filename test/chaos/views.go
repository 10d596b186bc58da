package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A jury has one witness for each feature of the views. The views of a node are its mirror and its derived values.
type jury map[oracle.Feature]witness

func newJury(witnessOf func(oracle.Feature) witness) jury {
	j := jury{}
	for f := oracle.Derived; f <= oracle.MirrorWatch; f++ {
		j[f] = witnessOf(f)
	}
	return j
}

// A court returns a witness for one kind of reads on a node.
type court func(oracle.Feature, oracle.Demand, time.Duration) witness

func courtOf(o *oracle.Oracle, n *node) court {
	return func(feature oracle.Feature, demand oracle.Demand, bound time.Duration) witness {
		return o.ReaderOf(feature, n.ID, demand, bound)
	}
}

// allInputs are the classes under the derived values of a node that has every cache.
var allInputs = []class{plain, expiring, sourced, tagged, commanded}

// openViews opens the mirror, and derived values over it and the given classes.
func (n *node) openViews(ctx context.Context, inputs []class) error {
	if n.typedOnly() {
		return n.openPages(lists.Filter(inputs, func(c class) bool { return c != commanded }))
	}
	if err := rig.Retry(ctx, func() error { return n.openMirror(ctx) }); err != nil {
		return err
	}
	return n.openPages(inputs)
}

// readViews runs the readers of the views until ctx ends. They pause while the node is compared, which reads the views itself.
func (n *node) readViews(ctx context.Context, seed uint64, c court) {
	var readers sync.WaitGroup
	defer readers.Wait()
	tighter := n.Bound / 2
	for kind, r := range []reading{
		{demand: n.demand(), bound: n.promised(), burst: 32},
		{demand: oracle.Tighter, bound: tighter, options: []nearcache.ReadOption{nearcache.MaxStaleness(tighter)}, burst: 4},
		{demand: oracle.Fresh, options: []nearcache.ReadOption{nearcache.Fresh()}, burst: 1},
	} {
		// A page may wait for Redis. The mirror has its own reader, which goes on meanwhile and sees the end of the
		// staleness bound.
		reads := []func(context.Context, *picker, jury) error{
			func(ctx context.Context, pick *picker, j jury) error {
				return n.readPage(ctx, pick.rng.IntN(pageCount), j, r.options...)
			},
			func(ctx context.Context, pick *picker, j jury) error {
				if pick.rng.IntN(128) == 0 {
					return n.readListing(ctx, j, r.options...)
				}
				return n.readMirrored(ctx, pick.any(mirrored), j, r.options...)
			},
		}
		if n.typedOnly() {
			reads = reads[:1]
		}
		for i, read := range reads {
			j := newJury(func(f oracle.Feature) witness { return c(f, r.demand, r.bound) })
			pick := newPicker(seed, 5<<32|uint64(n.ID)<<16|uint64(kind)<<8|uint64(i))
			readers.Go(func() {
				for ctx.Err() == nil {
					for done := 0; done < r.burst && !n.calm.Load() && (done == 0 || !overloaded()); done++ {
						if read(ctx, pick, j) != nil {
							n.failedReads.Add(1)
							break
						}
					}
					n.rest()
				}
			})
		}
	}
}

// auditViews reads every mirrored key, the listing, every page and the watcher's state, after a fence and while nobody writes.
func (n *node) auditViews(ctx context.Context, j jury) error {
	var reads []func() error
	if !n.typedOnly() {
		reads = append(reads, func() error { return n.readListing(ctx, j) })
		for i := range classCounts[mirrored] {
			reads = append(reads, func() error { return n.readMirrored(ctx, mirrored.first()+i, j) })
		}
	}
	for id := range pageCount {
		reads = append(reads, func() error { return n.readPage(ctx, id, j) })
	}
	var err error
	for i := 0; i < len(reads) && err == nil; i++ {
		err = rig.Retry(ctx, reads[i])
	}
	if err == nil {
		err = n.auditWatcher(ctx, j)
	}
	if err == nil {
		return nil
	}
	// Unlike a cache, a mirror cannot answer without its tracking connection, which an overloaded process keeps losing. reportViews still demands enough reads.
	health := n.client.Health()
	unsteady := !health.Ready || time.Since(health.Since) < recoveryLimit
	if !n.typedOnly() && errors.Is(err, nearcache.ErrUnavailable) && unsteady {
		warn("node %d keeps losing its tracking connection, so the audit of its views is incomplete: %v", n.ID, err)
		return nil
	}
	return fmt.Errorf("chaos: nothing is wrong, and node %d does not read its mirror or a page: %w", n.ID, err)
}

// fencedJury judges the reads of a node after a fence.
func fencedJury(o *oracle.Oracle, n *node, fenced oracle.Instant) jury {
	return newJury(func(f oracle.Feature) witness { return fencedWitness{o.ReaderOf(f, n.ID, oracle.Fenced, 0), fenced} })
}

type fencedWitness struct {
	reader *oracle.Reader
	fenced oracle.Instant
}

func (w fencedWitness) Value(key int, version uint64, began, ended oracle.Instant, _ oracle.Tier) oracle.Rule {
	if version == 0 {
		version = foreignVersion
	}
	return w.reader.Since(w.fenced, key, version, began, ended)
}

func (w fencedWitness) Missing(key int, began, ended oracle.Instant) oracle.Rule {
	return w.reader.Since(w.fenced, key, 0, began, ended)
}

// A tally counts one kind of judged reads of the views.
type tally struct {
	what     string
	n, least uint64
}

// viewsPerSecond is the least rate of each kind of reads during the faults. A run on a busy machine exceeds it a hundredfold.
const viewsPerSecond = 1

// viewTallies counts the reads without which a run of the given duration shows nothing about the views.
func viewTallies(groups []*oracle.Group, duration time.Duration) []tally {
	count := func(f oracle.Feature, of func(*oracle.Group) uint64) (n uint64) {
		for _, g := range groups {
			if g.Feature == f && (g.Demand != oracle.Fenced || f == oracle.MirrorWatch) {
				n += of(g)
			}
		}
		return n
	}
	kept := func(g *oracle.Group) uint64 { return g.Local }
	present := func(g *oracle.Group) uint64 { return g.Staleness.Reads() }
	absent := func(g *oracle.Group) uint64 { return g.Missing }
	all := func(g *oracle.Group) uint64 { return present(g) + absent(g) }
	least := max(1, viewsPerSecond*uint64(duration/time.Second))
	return []tally{
		{"inputs of kept derived values", count(oracle.Derived, kept), least},
		{"the same, read from a mirror", count(oracle.DerivedOverMirror, kept), least},
		{"mirror hits", count(oracle.MirrorGet, present), least},
		{"mirror absences", count(oracle.MirrorGet, absent), least},
		{"keys of mirror listings", count(oracle.MirrorAll, all), least},
		{"final states of Watch", count(oracle.MirrorWatch, all), uint64(classCounts[mirrored])},
	}
}

// reportViews returns the tallies as a table, and an error if any is too low.
func reportViews(groups []*oracle.Group, duration time.Duration) (table string, err error) {
	var b strings.Builder
	fmt.Fprintln(&b, "derived values and mirrors, judged")
	for _, t := range viewTallies(groups, duration) {
		fmt.Fprintf(&b, "  %-30s %10d (at least %d)\n", t.what, t.n, t.least)
		if t.n < t.least {
			err = errors.Join(err, fmt.Errorf("chaos: only %d %s were judged, and the run needs %d", t.n, t.what, t.least))
		}
	}
	return b.String(), err
}
