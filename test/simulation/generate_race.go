package simulation

import (
	"slices"
	"time"

	"pgregory.net/rapid"
)

// A race is an episode that aims at one item on one node. Most faults of a cache need the same four parts, which independent steps rarely form:
//
//  1. The item gets into a state: absent, in Redis or in L1; new, due or expired.
//  2. Faults delay or cut what would correct that state.
//  3. Reads and writes overlap, at distances of a few round trips.
//  4. Reads look at what has remained, each just after one of the documented limits.
type race struct {
	style
	t      *rapid.T
	node   int
	target item
}

func (s style) race(t *rapid.T) []step {
	r := race{s, t, draw(t, 0, 0, 1), item{s.cache(t), draw(t, s.key, 0)}}
	if r.losesWrites && !oneIn(t, 4) {
		return r.lostWrites()
	}
	if r.target.cache == mirrored && oneIn(t, 6) {
		return r.withoutLink()
	}
	if r.of(r.target.cache).config.FailSafe.MaxAge > 0 && oneIn(t, 5) {
		return r.sourceOutage()
	}
	if r.of(r.target.cache).sourced() && oneIn(t, 4) {
		return r.slowLoad()
	}
	if view := r.of(r.target.cache); (view.getFunc || view.mixesLoaders) && view.refreshesSoon() && oneIn(t, 5) {
		return r.dueBatches()
	}
	if r.of(r.target.cache).coversLateCommit(invalidate) && oneIn(t, 8) {
		return r.lateCommit()
	}
	if r.defers(step{do: invalidate, cache: r.target.cache}) && oneIn(t, 8) {
		return r.deferredWrite()
	}
	if view := r.of(r.target.cache); r.redis && view.sourced() && view.tagged && oneIn(t, 4) {
		return r.flapping()
	}
	if r.redis && r.of(r.target.cache).tagged && oneIn(t, 6) {
		return r.lateGeneration()
	}
	if r.requiresBus() && oneIn(t, 3) {
		return r.onBus()
	}
	if r.tracksKeys(r.node) && oneIn(t, 3) {
		return r.unregistered()
	}
	state, during := r.state(), r.faults()
	overlap := append(r.calls(), r.mainWrites()...)
	if oneIn(t, 4) { // the item gets its state under the faults
		state, during, overlap[0].after = nil, append(during, state...), 250*ms
	}
	during = append(during, overlap...)
	during[0].after = r.age()
	var lasts time.Duration // of the faults, from the last write on
	for _, st := range during {
		lasts = max(lasts-st.after, st.lasts)
	}
	probes := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) step { return r.with(t).probe(lasts) }), 1, 3).Draw(t, "probes")
	if last := &probes[len(probes)-1]; !oneIn(t, 3) { // a plain read sees what the node holds, and repairs nothing first
		last.bound, last.bypass, last.noLoad, last.deadline, last.cancel = "", 0, false, 0, false
	}
	return slices.Concat(state, during, r.withSourceFault(append(r.calls(), probes...)))
}

// refreshesSoon reports whether items become due for a refresh within a run.
func (s *settings) refreshesSoon() bool {
	_, ttl := s.ttl()
	return ttl <= tokenTTL && (s.config.RefreshAhead > 0 || s.config.StaleWhileRevalidate > 0)
}

func (r race) with(t *rapid.T) race {
	r.t = t
	return r
}

// aim points a step at the target. The nested caches hold the same item, so a step may use either.
func (r race) aim(st step, node int) step {
	if st.node = node; st.keys == 0 {
		st.key = r.target.key
	}
	if !r.nested || r.target.cache == mirrored || st.cache == mirrored {
		st.cache = r.target.cache
	}
	return st
}

func (r race) state() (steps []step) {
	if view := r.of(r.target.cache); !view.sourced() && !oneIn(r.t, 4) || view.writeThrough && oneIn(r.t, 3) {
		steps = append(steps, r.aim(step{do: set, ttl: draw(r.t, 0, 0, shortTTL)}, r.node+1))
	}
	if !oneIn(r.t, 4) { // the third read of a Tagged or of a derived value is the first hit
		fill := step{after: 20 * ms, do: getItem, cache: r.cache(r.t), level: draw(r.t, r.levels...), repeat: 2, every: 100 * ms}
		steps = append(steps, r.aim(fill, draw(r.t, r.node, r.node, everyNode, r.node+1)))
	}
	return steps
}

// age draws the time between the first read and the faults.
func (r race) age() time.Duration {
	ages := []time.Duration{300 * ms, 300 * ms, 300 * ms, shortTTL - 100*ms}
	if _, ttl := r.ttl(); ttl <= tokenTTL {
		ages = append(ages, ttl-100*ms, ttl+100*ms)
		if r.config.RefreshAhead > 0 || r.config.StaleWhileRevalidate > 0 {
			ages = append(ages, ttl-100*ms, ttl+100*ms, ttl*3/4)
		}
	}
	return draw(r.t, ages...)
}

func (r race) faults() (steps []step) {
	hazards := []action{slowSource, failSource, cutBus, cutBus}
	if r.redis {
		hazards = []action{delayPushes, cutLink, delayReplies, freezeLink, cut, delayPushes, delayReplies, delayPushes, freezeData, fillRedis, slowSource, untrack}
	}
	if r.requiresBus() {
		hazards = append(hazards, delayPushes, lagBus, lagBus, freezeLink, cutLink, cutLink, loseMessages, loseMessages, cutBus)
	}
	if r.tracksKeys(0) {
		hazards = append(hazards, fillTable, cutLink, freezeLink)
	}
	for range draw(r.t, 1, 1, 1, 2, 0) {
		e := r.event(r.t, draw(r.t, with(hazards, r.events...)...), r.node)
		e.after, e.cache = draw(r.t, 0, 0, 20*ms), r.target.cache
		if outlasting := r.staleLimit() + 500*ms; r.staleLimit() > 0 && (outlasting < patience || !r.mirrors) { // a mirror must open within patience
			e.lasts = draw(r.t, e.lasts, outlasting, outlasting)
		}
		steps = append(steps, e)
	}
	return steps
}

// calls generates the calls before or after the main writes. Often there are none, because they may repair the state.
func (r race) calls() []step {
	if oneIn(r.t, 3) {
		return nil
	}
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) step { return r.with(t).anyCall() }), 1, 3).Draw(r.t, "calls")
}

// mainWrites generates one write. Or another node changes and reloads the item, and this node writes before it may have learned of that.
func (r race) mainWrites() []step {
	if !oneIn(r.t, 3) {
		return []step{r.writeOn(r.node + draw(r.t, 1, 0))}
	}
	first, second := r.writeOn(r.node+1), r.writeOn(r.node)
	first.thenRead, second.after = true, draw(r.t, 20*ms, 60*ms, second.after)
	return []step{{do: delayPushes, node: r.node, lasts: 2 * pushDelay}, first, second}[draw(r.t, 0, 0, 1):]
}

// pause lets a call begin within a round trip, a write-through or a load of the step before it.
func (r race) pause() time.Duration {
	trip := 2 * r.latency
	return draw(r.t, 0, trip*3/4, 20*ms, trip*7/4, 5*ms, trip*11/4, storeTime, r.loadTime+trip*9/4, 60*ms)
}

// writeOn generates a write. Some return before Redis has answered, and so leave a pending invalidation for the next read.
func (r race) writeOn(node int) step {
	st := r.aim(r.write(r.t, r.pause(), node), node)
	if oneIn(r.t, 4) {
		st.deadline, st.thenRead = draw(r.t, r.latency, 20*ms), true
	}
	st.thenWait = oneIn(r.t, 4)
	return st
}

func (r race) anyCall() step {
	if oneIn(r.t, 4) {
		return r.writeOn(r.node + draw(r.t, 1, 0))
	}
	st := r.aim(r.read(r.t, r.pause(), r.node), draw(r.t, r.node, r.node, r.node, everyNode))
	if st.repeat > 0 {
		st.every = draw(r.t, 60*ms, 10*ms, r.latency*3/2)
	}
	return st
}

func (r race) staleLimit() time.Duration {
	if r.target.cache == mirrored {
		return r.mirrorStaleLimit
	}
	return r.options.StaleLimit
}

// probe generates a read just after a limit, or after the end of the faults.
func (r race) probe(faultsLast time.Duration) step {
	pauses := []time.Duration{0, r.options.MaxStaleness, readBound, r.options.MaxStaleness, faultsLast, faultsLast + r.aftermath()}
	if limit := r.staleLimit(); limit > 0 {
		pauses = append(pauses, limit, limit, limit)
	}
	if _, ttl := r.ttl(); ttl <= tokenTTL {
		pauses = append(pauses, ttl)
	}
	return r.aim(r.read(r.t, draw(r.t, pauses...)+10*ms, r.node), draw(r.t, r.node, r.node, everyNode))
}

// withSourceFault lets the source fail from one of the steps to the last. Only then do reads show what FailSafe holds, instead of replacing it.
func (r race) withSourceFault(steps []step) []step {
	if r.of(r.target.cache).config.FailSafe.MaxAge == 0 || oneIn(r.t, 4) {
		return steps
	}
	faults := []action{failSource, failSource, failSource, slowSource}
	if r.nested || r.recursive {
		faults = append(faults, failInputs, failInputs, failInputs)
	}
	fault, from := step{do: draw(r.t, faults...), lasts: 300 * ms}, draw(r.t, 0, 0, len(steps)-1)
	for _, st := range steps[from:] {
		fault.lasts += st.after
	}
	return slices.Insert(steps, from, fault)
}
