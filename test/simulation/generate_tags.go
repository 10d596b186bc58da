package simulation

import "time"

// flapping generates reads of a tagged item during and between short cuts, with writes in between. The reads alternate
// between the item's real and its substitute location. A full Redis keeps the real copy in L1 only, where no push
// evicts it.
func (r race) flapping() []step {
	read := func(after time.Duration) step { return r.aim(step{after: after, do: getItem}, r.node) }
	write := r.aim(step{after: 60 * ms, do: invalidate}, r.node+1)
	steps := []step{read(0), write}
	if oneIn(r.t, 2) {
		steps = append(steps, step{after: 60 * ms, do: fillRedis, lasts: 3000 * ms})
	}
	for range draw(r.t, 2, 3) {
		steps = append(steps, read(draw(r.t, 150*ms, 400*ms)))
		if oneIn(r.t, 2) {
			steps = append(steps, write)
		}
		steps = append(steps, step{after: 60 * ms, do: cut, node: r.node, lasts: 50 * ms}, read(5*ms))
		if oneIn(r.t, 2) {
			steps = append(steps, write)
		}
	}
	return steps
}

// lateGeneration generates a write on a node whose L1 still holds the generation that another node has just replaced.
// The other node has already read the item at its new location.
func (r race) lateGeneration() []step {
	return []step{
		r.aim(step{do: getItem, repeat: 2, every: 100 * ms}, r.node),
		{after: 300 * ms, do: delayPushes, node: r.node, lasts: 2 * pushDelay},
		r.aim(step{do: invalidateTag, thenRead: true}, r.node+1),
		r.aim(step{after: draw(r.t, 20*ms, 60*ms), do: draw(r.t, set, update)}, r.node),
		r.aim(step{after: 3 * pushDelay, do: getItem}, r.node),
	}
}
