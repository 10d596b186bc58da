package simulation

import "slices"

// withoutLink generates a race of a mirror's reads that go to Redis. Another node writes between them, and no push says so.
func (r race) withoutLink() []step {
	read := func(st step) step { st.do = getItem; return r.aim(st, r.node) }
	write := r.writeOn(r.node + 1)
	write.after = 5 * ms
	return slices.Concat(r.state(), []step{
		{after: 300 * ms, do: draw(r.t, cutLink, cutLink, freezeLink), node: r.node, lasts: 3000 * ms},
		{do: delayReplies, node: r.node, lasts: draw(r.t, 3000*ms, 0)},
		read(step{after: draw(r.t, 100*ms, r.options.MaxStaleness+100*ms), bound: draw(r.t, fresh, "")}),
		write,
		read(step{after: draw(r.t, 15*ms, 60*ms), bound: fresh}),
		read(step{after: r.pause(), repeat: 4, every: 40 * ms}),
	})
}
