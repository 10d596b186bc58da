package simulation

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"pgregory.net/rapid"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A diamond has two derived values at each level, its sides. Each reads both sides of the level below, so the values share their
// nested values, and several paths lead to each. Side 1 reads them one after the other, and side 2 at once.

// drawSides turns the derived values of half of the scenarios into diamonds.
func drawSides(t *rapid.T, steps []step) []step {
	if !slices.ContainsFunc(steps, func(s step) bool { return s.level > 1 }) || !oneIn(t, 2) {
		return steps
	}
	usual := draw(t, 1, 2)
	for i := range steps {
		if steps[i].level > 0 {
			steps[i].side = draw(t, usual, usual, 1, 2)
		}
	}
	return steps
}

// inputs returns what the computation of a value reads. The value is a copy of the first.
func (d derivation) inputs() []derivation {
	below, other := d.below(), d.below()
	if below.Side == 0 {
		return []derivation{below}
	}
	other.Side = 3 - below.Side
	return []derivation{below, other}
}

// readInputs makes the reads of a computation, and returns them, those of m.input first.
func (w *world) readInputs(ctx context.Context, m *computation) []*read {
	inputs := m.key.inputs()
	if len(inputs) == 1 {
		return w.read(ctx, m.input)
	}
	other := m.callOf(inputs[1])
	var reading sync.WaitGroup
	if reading.Go(func() { w.read(ctx, other) }); m.key.Side == 1 {
		reading.Wait()
	}
	w.read(ctx, m.input)
	reading.Wait()
	return slices.Concat(m.input.reads, other.reads)
}

// outermost returns the call that no computation has made, and from which this one descends.
func (c *call) outermost() *call {
	for c.within != nil {
		c = c.within.caller
	}
	return c
}

// judged returns the read as the checks see it. A nested read of a derived value may share any computation of its outermost read,
// so it counts as having begun with that.
func (r *read) judged() *read {
	if r.within == nil || r.reader() != derivedReader {
		return r
	}
	c, early := *r.call, *r
	c.began, early.call = c.outermost().began, &c
	return &early
}

// checkComputedOnce looks for a read that has computed a value more than once. Its computations may also work for later readers.
// A reader with a bound of its own may need another computation, for that bound or after a stale result.
func checkComputedOnce(h *history) string {
	type work struct {
		read *call
		key  derivation
	}
	done := map[work][]*computation{}
	for _, m := range h.computations {
		c := m.caller.outermost()
		same := append(done[work{c, m.key}], m)
		if done[work{c, m.key}] = same; len(same) == 1 || h.affected(m.node, c.began.at, m.began.at, bypassFleet, bypassByClock, reopenCache) {
			continue
		}
		readers, strict := 0, 0
		for _, other := range h.calls {
			if other.node != m.node || other.level == 0 || other.inner {
				continue
			}
			if other.began.at >= c.began.at && other.began.before(m.began) {
				readers++
			}
			if other != c && other.demanding() && other.overlaps(c.began.at-2*maxLevel*h.config.LoadTimeout, m.began.at) {
				strict++
			}
		}
		most := readers * (1 + strict)
		if c.strict() && h.mayBeTainted(same[0]) || h.mayLackMirror(c, same[0]) {
			most *= 2
		}
		if len(same) > most {
			return fmt.Sprintf("%v computed %+v %v", c, m.key, lists.Map(same, func(m *computation) span { return m.span }))
		}
	}
	return ""
}
