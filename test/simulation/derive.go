package simulation

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// maxLevel is the deepest chain of derived values. Level 1 reads a cache or the mirror, level 2 another derived cache, and level 3 its own cache.
const maxLevel = 3

// A derivation is the key of a derived value. That value is a copy of what one read returned, so the checker can judge it like a read of those items.
type derivation struct {
	Do                            action // how Compute reads
	Level, Side, Cache, Key, Keys int
	NoLoader                      bool
}

func (s step) derivation() derivation {
	if s.do == get {
		s.do = getItem
	}
	return derivation{s.do, s.level, s.side, s.cache, s.key, s.keys, s.noLoader}
}

// step returns a read of the derived value. At level 0 that is the read of its items.
func (d derivation) step() step {
	return step{do: d.Do, level: d.Level, side: d.Side, cache: d.Cache, key: d.Key, keys: d.Keys, noLoader: d.NoLoader}
}

// below returns what the value is a copy of.
func (d derivation) below() derivation {
	if d.Level--; d.Level == 0 {
		d.Side = 0
	}
	return d
}

// derivedOf returns the index of the derived cache for a level.
func derivedOf(level int) int { return min(level, 2) - 1 }

func (s *settings) computeTimeout() time.Duration { return 2 * s.config.LoadTimeout }

// computeAbandonedAfter is how long a call of Compute may run. Later, its readers get a timeout, whatever it returns.
func (s *settings) computeAbandonedAfter() time.Duration { return s.computeTimeout() + 100*ms }

func (w *world) openDerived(n *node, index int) error {
	c, err := derived.New(n.client, derived.Config[derivation, int]{
		Name:                      "derived " + strconv.Itoa(index),
		Timeout:                   w.computeTimeout(),
		MaxConcurrentComputations: w.config.MaxConcurrentLoads,
		Compute:                   func(ctx context.Context, key derivation) (int, error) { return w.compute(ctx, n.id, key) },
	})
	if err == nil {
		n.derived[index].Store(c)
	}
	return err
}

// compute returns the index of its computation in the history. It reads first and then takes its time, so that a write can overtake it.
func (w *world) compute(ctx context.Context, node int, key derivation) (id int, err error) {
	m := &computation{node: node, key: key, caller: callerOf(ctx)}
	m.input = m.callOf(key.below())
	w.record(func(now moment) {
		m.span, id = span{now, never}, len(w.h.computations)
		w.h.computations = append(w.h.computations, m)
	})
	defer w.record(func(now moment) { m.ended, m.err = now, err })
	reads := w.readInputs(ctx, m)
	if i := slices.IndexFunc(reads, (*read).failed); i >= 0 {
		return 0, reads[i].err
	}
	if err = background.Pause(ctx, w.loadTime/2); err == nil && key.Keys == 0 && !reads[0].found {
		err = nearcache.ErrNotFound
	}
	return id, err
}

func (m *computation) callOf(input derivation) *call {
	c := &call{step: input.step(), inner: true, within: m}
	c.node = m.node
	return c
}

// askDerived reads a derived value, and fills in c.reads with the answers that it was built on.
func (w *world) askDerived(ctx context.Context, c *call) (err error) {
	cache := w.fleet[c.node].derived[derivedOf(c.level)].Load()
	var got nearcache.Item[int]
	if c.do == get {
		got.Value, err = cache.Get(ctx, c.derivation(), c.readOptions()...)
	} else {
		got, err = cache.GetItem(ctx, c.derivation(), c.readOptions()...)
	}
	if err != nil {
		c.fail(err)
		return err
	}
	w.record(func(moment) {
		input := w.h.computations[got.Value].input
		c.count = input.count
		for i, r := range c.reads {
			r.answer, r.err = input.reads[i].answer, input.reads[i].err
			r.stale, r.told = got.Stale, c.do != get
		}
	})
	return nil
}
