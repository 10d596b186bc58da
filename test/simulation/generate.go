package simulation

import (
	"slices"
	"time"

	"pgregory.net/rapid"

	"github.com/go-nearcache/nearcache"
)

// scenarios generates options and steps.
var scenarios = rapid.Custom(func(t *rapid.T) scenario {
	options := drawOptions(t)
	style := drawStyle(t, settingsOf(options))
	episode := style.episode
	if style.races {
		episode = style.race
	}
	episodes := rapid.SliceOfN(rapid.Custom(episode), 1, 4).Draw(t, "episodes")
	return scenario{options, drawOverflows(t, drawSides(t, slices.Concat(episodes...)))}
})

// draw picks one of the choices. Shrinking moves toward the first. rapid favors both ends of a range, so the range spans the choices many times.
func draw[T any](t *rapid.T, choices ...T) T {
	return choices[rapid.IntRange(0, 16*len(choices)).Draw(t, "choice")%len(choices)]
}

func oneIn(t *rapid.T, n int) bool { return draw(t, append(make([]bool, n-1), true)...) }

func drawOptions(t *rapid.T) (names []string) {
	for _, d := range dimensions {
		var weighted []string
		for _, o := range d {
			weighted = append(weighted, slices.Repeat([]string{o.name}, o.weight)...)
		}
		if name := draw(t, weighted...); name != d[0].name && !conflicting(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// A style is the small part of all choices that one scenario uses (swarm testing). So the same faults, recipes and read options meet often, and some
// scenarios stay calm enough for the checks of cost.
type style struct {
	*settings
	events, writes, reads []action
	bounds                []bound
	bypasses              []nearcache.Bypass
	deadlines             []time.Duration
	levels                []int
	key, batch            int
	focus                 int  // the cache of most steps
	oneTick               bool // all steps of an episode share one reading of the clock
	looks                 bool // some reads have NoLoad
	races                 bool // the episodes are races: see generate_race.go
}

// largeBatch makes keys share the hash stripes of L1. One such read costs as much as a whole run.
const largeBatch = 200

func drawStyle(t *rapid.T, s *settings) style {
	events := []action{failSource, slowSource, panicSource, hangSource, stickLoader, bypassCache, bypassFleet, flushNode, reopenCache}
	if s.bus {
		events = append(events, cutBus, cutBus, bypassByClock)
	}
	if s.redis {
		events = slices.Concat([]action{delayPushes, freeze, cut, untrack, delayPushes, freeze, cut, cutLink, freezeLink, freezeData, delayReplies, fillRedis, flushRedis}, events)
	}
	if s.requiresBus() {
		events = append(events, delayPushes, lagBus, lagBus, freezeLink, cutLink, cutLink, loseMessages, loseMessages)
		events = append(events, refuseMessages, refuseMessages)
	}
	if s.losesWrites {
		events = append(events, slices.Repeat([]action{promoteReplica, restartRedis}, 8)...)
	}
	if s.tracksKeys(0) {
		events = append(events, fillTable, fillTable, cutLink, freezeLink)
	}
	// Some options matter only when something goes wrong.
	batches := append(slices.Repeat([]int{hotKeys, 12}, 12), largeBatch)
	if s.config.FailSafe.MaxAge > 0 {
		batches = []int{hotKeys, 12, hotKeys, largeBatch}
		events = append(events, slices.Repeat([]action{failSource, freeze}, 4)...)
	}
	if s.config.MaxConcurrentLoads > 0 { // a large batch would outlast the run
		batches = []int{hotKeys, 12}
	}
	if s.nested {
		events = append(events, slices.Repeat([]action{delayPushes, delayPushes, delayPushes, failInputs}, 3)...)
	}
	bypasses := []nearcache.Bypass{0, nearcache.BypassRedis, nearcache.BypassRedis, nearcache.BypassL1, nearcache.NoStore, nearcache.BypassL1 | nearcache.NoStore}
	writes, focus := with(writeActions, set, remove), 0
	if s.mirrors {
		if focus = draw(t, mirrored, mirrored, mirrored, 0); focus == mirrored {
			events = append(events, overfillMirror, delayPushes, freezeData, cut, cutLink, flushRedis)
			writes = append(writes, set, set, set, set, update, garble)
		}
	}
	drawn := style{
		settings:  s,
		events:    []action{draw(t, events...), draw(t, events...)}[:draw(t, 2, 1, 1, 2, 0)],
		writes:    []action{draw(t, writes...), draw(t, writes...)}[:draw(t, 2, 1, 2, 0)],
		reads:     []action{getItem, draw(t, getItem, get, getMany, warm), draw(t, getItem, get, getMany, getMany)},
		bounds:    []bound{"", "", draw(t, "", fresh, afterFence, afterFence, bounded, inHandler)},
		bypasses:  []nearcache.Bypass{0, 0, draw(t, bypasses...)},
		deadlines: []time.Duration{0, draw(t, 0, 100*ms, 100*ms, 500*ms, 20*ms, ms)},
		key:       draw(t, 0, 0, absentKey, absentKey, largeKey),
		batch:     draw(t, batches...),
		focus:     focus,
		looks:     oneIn(t, 5),
		levels:    []int{0},
	}
	if s.derives {
		level := draw(t, 1, 2, 2, maxLevel)
		drawn.levels, drawn.batch = []int{level, level, level, draw(t, 0, 1, 2), 0}, min(drawn.batch, 12)
	}
	if s.sessions {
		drawn.bounds = append(drawn.bounds, inSession, inSession)
	}
	if drawn.races = draw(t, false, true, true); drawn.races {
		drawn.writes = append(drawn.writes, s.typicalWrites(focus)...)
		drawn.bounds, drawn.batch = append(drawn.bounds, draw(t, fresh, "", afterFence, bounded, inHandler)), hotKeys
	} else if drawn.oneTick = oneIn(t, 2) && s.latency == 0; drawn.oneTick { // only strict reads can tell the order within a tick
		drawn.events, drawn.bounds = append(drawn.events, delayPushes), append(drawn.bounds, fresh, fresh, afterFence)
	}
	return drawn
}

// typicalWrites returns the writes that the options treat in a way of their own.
func (s *settings) typicalWrites(cache int) []action {
	writes := []action{invalidate}
	if s = s.of(cache); !s.sourced() || s.writeThrough {
		writes = append(writes, set, set)
	}
	if s.tagged {
		writes = append(writes, invalidateTag, invalidateTag)
	}
	if s.config.FailSafe.MaxAge > 0 {
		writes = append(writes, remove, remove)
	}
	return writes
}

// episode generates steps that aim at one node: reads that fill its caches, events, reads and writes during the events, and reads afterwards.
func (s style) episode(t *rapid.T) []step {
	node := draw(t, 0, 0, 1, 2, 3)
	steps := s.traffic(t, node, 1, 4)
	var lasts time.Duration
	for _, do := range s.events {
		if oneIn(t, 3) {
			continue
		}
		e := s.event(t, do, node)
		steps, lasts = append(steps, e), e.lasts
	}
	during := s.traffic(t, node, 1, 6)
	for _, st := range during {
		lasts -= st.after
	}
	afterwards := s.traffic(t, node, 0, 3)
	if len(afterwards) > 0 {
		afterwards[0].after += max(lasts, 0)
	}
	steps = slices.Concat(steps, during, afterwards)
	if s.oneTick {
		for i := range steps[1:] {
			steps[i+1].after = 0
		}
	}
	return steps
}

func (s style) event(t *rapid.T, do action, node int) step {
	if do == untrack && s.requiresBus() { // SetUntracked conflicts with it
		do = cutLink
	}
	e := step{after: draw(t, 0, 60*ms, 60*ms, 450*ms, 2200*ms), do: do, node: node, cache: s.cache(t), lasts: draw(t, 1500*ms, 300*ms, 3000*ms, 50*ms, 0)}
	if do == bypassCache || do == bypassFleet || do == bypassByClock {
		e.bypass = draw(t, nearcache.BypassL1, nearcache.BypassRedis, nearcache.NoStore)
	}
	if s.requiresBus() && (do == cut || do == cutLink) {
		e.trimmed = oneIn(t, 2)
	}
	if do == reopenCache {
		e.level = draw(t, 0, draw(t, s.levels...))
	}
	return e
}

// traffic generates reads and writes. A write is usually followed by a read.
func (s style) traffic(t *rapid.T, node, least, most int) []step {
	return slices.Concat(rapid.SliceOfN(rapid.Custom(func(t *rapid.T) []step {
		pause := draw(t, 0, 0, 0, ms, 20*ms, 60*ms, 450*ms, 1100*ms)
		if len(s.writes) == 0 || !oneIn(t, 2) {
			return []step{s.read(t, pause, node)}
		}
		steps := []step{s.write(t, pause, node), s.read(t, draw(t, 0, 0, 5*ms, 20*ms, 1100*ms), node)}
		return steps[:draw(t, 1, 2, 2, 2, 2)]
	}), least, most).Draw(t, "traffic")...)
}

func (s style) cache(t *rapid.T) int {
	switch {
	case s.focus == mirrored:
		return draw(t, mirrored, mirrored, mirrored, mirrored, mirrored, mirrored, 0)
	case s.nested:
		return draw(t, 0, 1, 1)
	case s.mirrors:
		return draw(t, 0, 0, 0, mirrored)
	}
	return draw(t, 0, 0, 0, 0, 0, 0, 1)
}

// call draws what reads and writes have in common.
func (s style) call(t *rapid.T, do action, pause time.Duration) step {
	return step{after: pause, do: do, cache: s.cache(t), key: draw(t, s.key, s.key, s.key, s.key, s.key, 0, 1, 2), deadline: draw(t, s.deadlines...)}
}

func (s style) read(t *rapid.T, pause time.Duration, node int) step {
	st := s.call(t, draw(t, s.reads...), pause)
	st.node, st.bound, st.bypass = draw(t, node, node, everyNode), draw(t, s.bounds...), draw(t, s.bypasses...)
	st.level, st.noLoad = draw(t, s.levels...), s.looks && oneIn(t, 3)
	st.noLoader = s.omitsLoader(t)
	st.cancel = oneIn(t, 5) && st.deadline != 0
	if st.repeat = draw(t, 0, 0, 2, 2, 2, 6); st.repeat > 0 {
		st.every = draw(t, 60*ms, 10*ms, 0, 410*ms)
	}
	if st.do == getMany || st.do == warm {
		st.key, st.keys = 0, s.batch
	}
	if st.keys == largeBatch {
		st.node, st.repeat, st.every = node, 0, 0
	}
	return st
}

func (s style) omitsLoader(t *rapid.T) bool { return s.mixesLoaders && oneIn(t, 3) }

func (s style) write(t *rapid.T, pause time.Duration, node int) step {
	st := s.call(t, draw(t, s.writes...), pause)
	st.node = node + draw(t, 0, 1, 1)
	if oneIn(t, 5) && st.do != update && st.do != touch {
		st.key, st.keys = 0, hotKeys
	}
	if st.do == set || st.do == update || st.do == touch {
		st.ttl = draw(t, 0, 0, shortTTL)
	}
	if st.thenRead = oneIn(t, 3); st.thenRead {
		st.level = draw(t, s.levels...)
	}
	return st
}
