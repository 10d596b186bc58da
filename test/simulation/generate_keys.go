package simulation

import "slices"

// unregistered generates a race in which Redis may not know that a node has read an item, although the node's link
// works again. Another node then writes the item.
func (r race) unregistered() []step {
	prelude := draw(r.t, race.readBesideLink, race.readBesideLink, race.reconnect)(r)
	write := r.aim(r.write(r.t, draw(r.t, 70*ms, 70*ms, 150*ms), r.node), r.node+1)
	read := step{after: 80 * ms, do: getItem, level: draw(r.t, r.levels...), bound: draw(r.t, afterFence, fresh, "")}
	if r.config.FailSafe.MaxAge > 0 && oneIn(r.t, 2) { // only a deletion ends a last good value
		prelude, read.bound = r.reconnect(), ""
		write.do, write.ttl = remove, 0
	}
	if read.bound == "" {
		read.after += r.options.MaxStaleness
	}
	return slices.Concat(prelude, []step{write}, r.withSourceFault([]step{r.aim(read, r.node), r.probe(0)}))
}

// readBesideLink lets a data connection answer a read while the link stalls. The item is in Redis, or its load is slow.
func (r race) readBesideLink() []step {
	state := r.aim(step{do: set, thenRead: true}, r.node+1)
	if oneIn(r.t, 3) {
		state = step{do: slowSource, lasts: 500 * ms}
	}
	steps := []step{state, {after: 300 * ms, do: freezeLink, node: r.node, lasts: 140 * ms}}
	read := r.aim(step{do: getItem}, r.node)
	if oneIn(r.t, 2) { // the read of another item finds the link late, so the next one does not use it
		other := read
		other.key = (read.key + 2) % hotKeys
		steps, read.after = append(steps, other), 60*ms
	}
	return append(steps, read)
}

// reconnect ends the registrations of a node while nothing changes in Redis.
func (r race) reconnect() []step {
	return append(r.state(),
		step{after: draw(r.t, 1100*ms, 300*ms), do: cutLink, node: r.node},
		r.aim(step{after: 300 * ms, do: getItem}, r.node))
}
