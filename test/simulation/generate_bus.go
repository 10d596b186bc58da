package simulation

import "slices"

// onBus generates a race in which one node's bus fails, another node's write misses it, and reads follow until after the fault. The writer's own
// bus may be the one that fails, and then its announcement is pending.
func (r race) onBus() []step {
	fault := r.event(r.t, draw(r.t, lagBus, cutLink, cutLink, lagBus, loseMessages, freezeLink, refuseMessages), r.node+draw(r.t, 0, 0, 1))
	fault.after, fault.lasts = 300*ms, draw(r.t, 300*ms, 1500*ms)
	if fault.do == lagBus {
		fault.lasts = 3000 * ms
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
