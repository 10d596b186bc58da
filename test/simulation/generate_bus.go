package simulation

import "slices"

// onBus generates a race in which one node's bus fails, another node's write misses it, and reads follow until after the fault. The writer's own
// bus may be the one that fails, and then its announcement is pending.
func (r race) onBus() []step {
	if r.nodes > 2 && oneIn(r.t, 2) {
		return r.mergedGaps()
	}
	fault := r.event(r.t, draw(r.t, lagBus, cutLink, cutLink, lagBus, loseMessages, freezeLink, refuseMessages), r.node+draw(r.t, 0, 0, 1))
	fault.after, fault.lasts = 300*ms, draw(r.t, 300*ms, 1500*ms)
	if fault.do == lagBus {
		fault.lasts = 3000 * ms
	}
	if fault.do == refuseMessages {
		return r.refusedFrames(fault)
	}
	write := r.writeOn(r.node + 1)
	write.after = draw(r.t, 20*ms, 250*ms, 600*ms)
	// A read during a cut would replace the entry, so most begin after it.
	first := max(fault.lasts-write.after, 0) + 10*ms
	if fault.do == lagBus || oneIn(r.t, 4) {
		first = draw(r.t, 60*ms, 410*ms, 700*ms)
	}
	reads := step{after: first, do: getItem, level: draw(r.t, r.levels...), bound: draw(r.t, "", fresh, bounded, afterFence), repeat: 3, every: 210 * ms}
	return slices.Concat(r.state(), []step{fault, write, r.aim(reads, r.node)})
}

// refusedFrames generates a race in which the broker answers fences, but refuses another node's announcement. The reader
// learns of that only from a frame of its own, so it writes another key.
func (r race) refusedFrames(fault step) []step {
	fault.lasts = 3000 * ms
	own, write := r.writeOn(r.node), r.writeOn(r.node+1)
	own.after, write.after = 20*ms, 20*ms
	own.key, own.keys = (r.target.key+1)%hotKeys, 0
	reads := step{
		after: draw(r.t, 60*ms, 410*ms, 1100*ms),
		do:    getItem, level: draw(r.t, r.levels...), bound: draw(r.t, "", fresh, bounded, afterFence), repeat: 3, every: 210 * ms,
	}
	return slices.Concat(r.state(), []step{fault, own, write, r.aim(reads, r.node)})
}

// mergedGaps generates a race in which a node loses the announcements of two writers. Their next messages reveal both
// holes at once, and only the merged gap ends the node's old value.
func (r race) mergedGaps() []step {
	fault := step{after: 300 * ms, do: freezeLink, node: r.node, lasts: draw(r.t, 300*ms, 1500*ms), trimmed: true}
	steps := append(r.state(), fault)
	for _, writer := range []int{r.node + 1, r.node + 2} {
		lost, next := r.writeOn(writer), r.writeOn(writer)
		lost.after, next.after = 20*ms, 60*ms
		next.key, next.keys = (r.target.key+1)%hotKeys, 0
		steps = append(steps, lost, next)
	}
	reads := step{
		after: fault.lasts - 200*ms, // the first read may wait for a fence while the gaps arrive
		do:    getItem, level: draw(r.t, r.levels...), bound: draw(r.t, "", fresh, bounded, afterFence), repeat: 3, every: 210 * ms,
	}
	return append(steps, r.aim(reads, r.node))
}
