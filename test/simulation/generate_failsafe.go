package simulation

import "time"

// sourceOutage generates a read that only a last good value can answer. The item has left L1 and perhaps Redis, and
// the source fails.
func (r race) sourceOutage() []step {
	read := r.aim(step{do: getItem}, r.node)
	fill := read
	fill.repeat, fill.every = 2, 100*ms
	steps := []step{fill}
	if oneIn(r.t, 2) { // the node gets no push of this deletion
		lose := cutBus
		if r.redis {
			lose = cutLink
		}
		steps = append(steps,
			step{after: 300 * ms, do: lose, node: r.node, lasts: draw(r.t, 3000*ms, 300*ms)},
			r.aim(step{after: 20 * ms, do: remove}, r.node+1))
	}
	read.noLoader = r.omitsLoader(r.t)
	return append(steps, step{after: r.lastGoodAge(), do: failSource, lasts: 300 * ms}, read)
}

// lastGoodAge draws a time just past the staleness bound, past the item's expiry, or past MaxAge.
func (r race) lastGoodAge() time.Duration {
	ages := []time.Duration{r.options.MaxStaleness}
	if _, ttl := r.ttl(); ttl <= tokenTTL {
		ages = append(ages, ttl, ttl+r.options.MaxStaleness)
		if maxAge := r.config.FailSafe.MaxAge; maxAge <= tokenTTL {
			ages = append(ages, ttl+maxAge, ttl+maxAge)
		}
	}
	return draw(r.t, ages...) + 300*ms
}
