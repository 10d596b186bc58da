package simulation

import (
	"slices"
	"time"
)

// longOutage exceeds the time for which a node remembers its invalidations while their server answers.
const longOutage = 12 * time.Second

// lostWrites generates a race in which Redis holds an item, acknowledges its writes, and loses them. Further faults and
// a second loss may meet the repeat.
func (r race) lostWrites() []step {
	first := r.loss(draw(r.t, 300*ms, 300*ms, 20*ms, 1100*ms))
	steps := append(r.state(), first)
	if oneIn(r.t, 3) {
		steps = append(steps, r.faults()...)
	}
	writes := r.mainWrites()
	writes[0].after += draw(r.t, 0, 0, first.lasts/2, max(first.lasts-r.latency*3, 0))
	steps = slices.Concat(steps, writes, r.calls())

	// This read may put the old value into L1 before the repeat.
	untilReplaced := first.lasts + first.down
	for _, st := range steps[slices.Index(steps, first)+1:] {
		untilReplaced -= st.after
	}
	steps = append(steps, r.aim(step{after: max(untilReplaced, 0) + ms, do: getItem, repeat: 2, every: 60 * ms}, everyNode))
	if oneIn(r.t, 4) {
		steps = append(steps, r.loss(0))
	}
	probe := r.probe(0)
	probe.after += draw(r.t, r.aftermath()+500*ms, 0)
	return slices.Concat(steps, r.calls(), r.withSourceFault([]step{probe}))
}

func (r race) loss(after time.Duration) step {
	st := step{after: after, do: draw(r.t, promoteReplica, promoteReplica, restartRedis)}
	st.lasts = draw(r.t, 300*ms, 1500*ms, 3000*ms, 50*ms)
	st.down = draw(r.t, 0, 0, 300*ms, 1500*ms, 0, longOutage)
	if r.mirrors { // a mirror must open within patience
		st.down = min(st.down, 1500*ms)
	}
	return st
}
