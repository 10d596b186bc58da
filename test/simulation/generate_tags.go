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
