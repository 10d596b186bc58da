package simulation

import (
	"time"

	"pgregory.net/rapid"
)

// slowLoad generates readers that meet one slow load, for the contract in docs/loaders.md. Redis may stall at that
// load's fetch, lease or store, and the source may fail the loads that begin later.
func (r race) slowLoad() []step {
	if oneIn(r.t, 8) {
		return r.backlog()
	}
	if oneIn(r.t, 4) {
		return r.crowd()
	}
	var steps []step
	if !oneIn(r.t, 3) {
		steps = append(steps, r.coldRead(r.node, 0), r.coldRead(r.node+1, 1))
	}
	source := step{after: 300 * ms, do: draw(r.t, crawlSource, slowSource, slowBatches, crawlSource), lasts: 3000 * ms}
	if _, ttl := r.ttl(); ttl <= tokenTTL && oneIn(r.t, 5) { // the item is due
		steps = append(steps, r.aim(step{do: getItem, repeat: 1, every: 200 * ms}, r.node))
		source.after = draw(r.t, ttl*3/4, ttl+200*ms)
	} else if oneIn(r.t, 4) { // after a write, the checks allow more loads
		steps = append(steps, r.aim(step{do: invalidate}, r.node))
	}
	if source.lasts = draw(r.t, source.lasts, 15*ms); !oneIn(r.t, 5) {
		steps = append(steps, source)
	}
	first := r.waiter(r.node)
	first.after = draw(r.t, ms, ms, 300*ms)
	steps = append(steps, first)
	if r.redis && oneIn(r.t, 3) {
		stall := step{do: draw(r.t, freezeData, freezeData, freeze, cut), node: r.node}
		stall.lasts = draw(r.t, 1500*ms, 700*ms)
		stall.after = draw(r.t, 20*ms, 0, r.latency*3/2, 20*ms)
		steps = append(steps, stall)
	}
	if oneIn(r.t, 3) {
		steps = append(steps, step{after: 20 * ms, do: failSource, lasts: 1500 * ms})
	}
	waiters := rapid.Custom(func(t *rapid.T) step { return r.with(t).waiter(r.node + draw(t, 1, 0)) })
	steps = append(steps, rapid.SliceOfN(waiters, 1, 3).Draw(r.t, "waiters")...)
	return append(steps, r.aim(step{after: 1100 * ms, do: getItem}, r.node))
}

// crowd generates a slow load on a healthy fleet, for which a reader on each node waits beyond half its time.
// The load's starter may leave early.
func (r race) crowd() []step {
	source, first := step{after: 300 * ms, do: slowSource, lasts: 15 * ms}, step{do: getItem, cache: r.target.cache}
	if r.config.LoadTimeout > crawlLoadTime {
		source.do = crawlSource
	}
	if oneIn(r.t, 2) {
		first.deadline, first.cancel, first.dataloader = 100*ms, oneIn(r.t, 2), !oneIn(r.t, 3)
	}
	others := step{after: 20 * ms, do: getItem, cache: r.target.cache, deadline: 1200 * ms}
	others.noLoader = r.omitsLoader(r.t)
	return []step{source, r.aim(first, r.node), r.aim(others, everyNode)}
}

// backlog generates slow loads that lose their reader, and then further loads.
func (r race) backlog() []step {
	batch := step{do: getMany, keys: draw(r.t, maxOrphans+1, maxOrphans, 12), deadline: 100 * ms}
	next := r.coldRead(r.node, 1)
	next.after = draw(r.t, 300*ms, 150*ms)
	return []step{
		r.coldRead(r.node, 0),
		{after: 300 * ms, do: crawlSource, lasts: draw(r.t, 15*ms, 1500*ms)},
		r.aim(batch, r.node),
		next,
		r.waiter(r.node),
	}
}

// dueBatches generates a batch and a larger one that find their items due at about the same time.
func (r race) dueBatches() []step {
	batch := func(after time.Duration, keys int) step {
		st := step{after: after, do: getMany, cache: r.target.cache, keys: keys, noLoader: r.omitsLoader(r.t)}
		return r.aim(st, r.node)
	}
	fill := r.aim(step{do: getMany, cache: r.target.cache, keys: 12, repeat: 2, every: 100 * ms}, r.node)
	_, due := r.ttl()
	if due += 200 * ms; r.config.RefreshAhead > 0 {
		due = due * 3 / 4
	}
	steps := []step{fill, batch(due, draw(r.t, 1, hotKeys)), batch(draw(r.t, 0, 0, ms, 20*ms), 12)}
	return append(steps, r.calls()...)
}

// coldRead reads the nth key beyond the small batches. Its load also shows the node whether the loader takes
// a transaction.
func (r race) coldRead(node, n int) step {
	return step{do: getItem, node: node, cache: r.target.cache, key: 12 + n}
}

// waiter generates a read of the target, alone or in a batch.
func (r race) waiter(node int) step {
	deadlines := []time.Duration{0, 1200 * ms, 400 * ms, 160 * ms, 1200 * ms, 400 * ms, 30 * ms}
	st := step{after: draw(r.t, 10*ms, 0, 60*ms, 450*ms), do: getItem, cache: r.target.cache}
	st.deadline = draw(r.t, deadlines...)
	st.cancel = oneIn(r.t, 5) && st.deadline != 0
	st.dataloader, st.noLoader = oneIn(r.t, 3), r.omitsLoader(r.t)
	st.inTransaction = oneIn(r.t, 6) || r.usesTransaction && oneIn(r.t, 2)
	if oneIn(r.t, 3) {
		st.do, st.keys = getMany, draw(r.t, hotKeys, hotKeys, 12)
	}
	return r.aim(st, node)
}
