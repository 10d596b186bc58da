package simulation

import (
	"cmp"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/mirror"
)

// A mutant shows that a check can fail. Its scenario passes the checker, until damage changes the history. Without damage, the scenario itself has a
// broken cache: one whose pushes are lost.
type mutant struct {
	scenario scenario
	damage   func(h *history, reads []*read) // those of key 0 by the reader under test, the audit included
}

func losingPushes(last step) scenario {
	return scenario{options: []string{"TTL 1m"}, steps: []step{
		{do: get, repeat: 1, every: 60 * ms}, {after: 100 * ms, do: dropPushes, lasts: 300 * ms}, {do: invalidate, node: 1}, last,
	}}
}

// losingMessages is losingPushes on a bus whose fences hide the loss. A later heartbeat would reveal it, so those are lost too.
func losingMessages(option string, last step) mutant {
	s := losingPushes(last)
	s.options, s.steps[1].lasts = append(s.options, option), 3000*ms
	return mutant{scenario: s}
}

// overwritten has node 0 read a:0, some node change it, and node 0 read it twice more.
func overwritten(write step, pause time.Duration, options ...string) scenario {
	write.after = 100 * ms
	return scenario{options: append(options, "TTL 1m"), steps: []step{{do: getItem}, write, {after: pause, do: getItem, repeat: 1, every: 60 * ms}}}
}

// overwrittenBeforeLoss is overwritten with a restart of Redis that keeps the write.
func overwrittenBeforeLoss(write step) scenario {
	s := overwritten(write, 1100*ms, "failover")
	s.steps = slices.Insert(s.steps, 2, step{after: 100 * ms, do: restartRedis, lasts: 50 * ms})
	return s
}

// repeated has node 0 read a:0 four times.
func repeated(every time.Duration, options ...string) scenario {
	return scenario{options: options, steps: []step{{do: getItem, repeat: 3, every: every}}}
}

// returnFirst makes a read return what the first one returned.
func returnFirst(n int) func(*history, []*read) {
	return func(_ *history, reads []*read) { reads[n].value, reads[n].found = reads[0].value, true }
}

// repeatLoad makes the first read wait for five copies of its load, one after another.
func repeatLoad(h *history, reads []*read) {
	awaitLoads(6)(h, reads)
}

// readDuring has node 0 read a:0 soon after a fault has begun.
func readDuring(fault step, options ...string) scenario {
	return scenario{options, []step{fault, {after: 60 * ms, do: get}}}
}

func demandFailedReads(h *history, _ []*read) { h.options.OnDisconnect = nearcache.FailReads }

// awaitLoads makes the first read wait for n loads, one after another.
func awaitLoads(n int) func(*history, []*read) {
	return func(h *history, reads []*read) {
		t, l := h.items[item{}], *h.loads[0]
		for range n - 1 {
			l.began.at, l.ended.at = l.ended.at, l.ended.at+l.took()
			h.loads, t.loads = append(h.loads, new(l)), append(t.loads, new(l))
		}
		reads[0].ended.at = l.ended.at
	}
}

func slowRead(n int) func(*history, []*read) {
	return func(_ *history, reads []*read) { reads[n].ended.at += 100 * ms }
}

// computeAgain gives the third read a computation of its own.
func computeAgain(h *history, reads []*read) {
	third := *h.computationsOf(reads[0].call)[1]
	third.caller, third.span = reads[2].call, reads[2].span
	h.computations = append(h.computations, &third)
}

var mutants = map[string]mutant{
	"values were written": {repeated(0), func(_ *history, reads []*read) { reads[0].value.Key = 7 }},
	"bounded staleness":   {losingPushes(step{after: 1100 * ms, do: get}), nil},
	"Fresh":               {losingPushes(step{after: 5 * ms, do: get, bound: fresh}), nil},
	"Fence":               {losingPushes(step{after: 5 * ms, do: get, bound: afterFence}), nil},
	"handlers read earlier writes": {
		losingPushes(step{after: 5 * ms, do: get, bound: inHandler}), nil,
	},
	"no stale fill": {
		scenario{steps: []step{{do: getItem}, {after: 20 * ms, do: invalidate, node: 1}, {after: 100 * ms, do: getItem}}},
		returnFirst(1),
	},
	"read-your-writes":           {overwritten(step{do: invalidate}, 5*ms), returnFirst(1)},
	"sessions read their writes": {scenario{append(losingPushes(step{}).options, "session"), losingPushes(step{after: 5 * ms, do: get, bound: inSession}).steps}, nil},
	"monotonic reads":            {overwritten(step{do: set, node: 1}, 5*ms, "no loader"), returnFirst(2)},
	"deleted data stays deleted": {overwritten(step{do: remove, node: 1}, 1100*ms, "FailSafe"), returnFirst(1)},
	"values expire":              {repeated(1100 * ms), returnFirst(3)},

	"NoLoad only looks": {
		scenario{steps: []step{{do: get}, {after: 100 * ms, do: get, noLoad: true}}},
		func(h *history, reads []*read) { h.loads[0].caller = reads[1].call },
	},
	"NoLoad finds what Redis holds": {
		scenario{steps: []step{{do: get}, {after: 100 * ms, do: get, node: 1, noLoad: true}}},
		func(_ *history, reads []*read) { reads[1].fail(nearcache.ErrNotCached) },
	},

	"a loader gets only its call's keys": {
		scenario{[]string{"LoadPerCall"}, []step{{do: getMany, keys: 2}}},
		func(h *history, reads []*read) { h.loads[0].owner = &call{reads: reads[:1]} },
	},
	"a read starts only its own loader": {
		repeated(0, "own loaders"),
		func(h *history, _ []*read) { h.loads[0].owner = nil },
	},
	"only a read without a loader misses": {
		scenario{[]string{"LoadPerCall"}, []step{{do: failSource, lasts: 50 * ms}, {do: get}}},
		func(_ *history, reads []*read) { reads[0].fail(nearcache.ErrNotCached) },
	},
	"a read without a loader waits for a load": {
		scenario{[]string{"LoadPerCall"}, []step{{do: get}, {after: 20 * ms, do: get, node: 1, noLoader: true}}},
		func(_ *history, reads []*read) { reads[1].fail(nearcache.ErrNotCached) },
	},
	"Warm skips what is not cached": {
		scenario{[]string{"LoadPerCall"}, []step{{do: warm, keys: hotKeys}}},
		func(h *history, _ []*read) { h.calls[0].err = nearcache.ErrNotCached },
	},
	"LoadPerCall refuses Update": {
		scenario{[]string{"LoadPerCall"}, []step{{do: update}}},
		func(h *history, _ []*read) { h.calls[0].err = nil },
	},

	// The Clear of one cache excuses nothing under the prefix of the other.
	"only named keys are deleted": {
		scenario{steps: []step{{do: getItem}, {do: clearCache, cache: 1}}},
		func(h *history, _ []*read) { h.harmed = append(h.harmed, bystanders[0]) },
	},

	"a live node's load is not repeated":  {behindSlowLoad(step{do: getItem}, 1200*ms), loadBeside(1, 600*ms)},
	"an extra attempt only adds a chance": {behindSilentNode, failEarly(1, 700*ms)},
	"a loaded value is not withheld":      {stalledAt(20 * ms), timeOut(0)},
	"only harmful loads are cancelled":    {scenario{steps: []step{{do: get, deadline: 20 * ms}}}, cancelLoad(0)},
	"a backlog is shed":                   {backlogOf(maxOrphans + 1), spareLoads},
	"a read waits for a healthy store": {
		repeated(60 * ms), func(h *history, reads []*read) { reads[0].ended.at = h.loads[0].ended.at },
	},
	"nobody gets another reader's cancellation": {
		scenario{steps: []step{{do: get, deadline: 20 * ms, dataloader: true}, {do: get}}},
		func(_ *history, reads []*read) { reads[1].found, reads[1].err = false, errRequestEnded },
	},
	"a transaction is its caller's": {inTransactionAfter(step{do: get, key: 2}), cancelLoad(1)},
	"nobody gets another transaction's row": {
		inTransactionAfter(step{do: get}), func(_ *history, reads []*read) { reads[0].value = reads[1].value },
	},

	"a scoped load stays inside its call": {
		scenario{options: []string{"RequestScoped"}, steps: []step{{do: stickLoader, lasts: 300 * ms}, {do: get}}},
		func(h *history, reads []*read) { reads[0].ended = h.loads[0].queried },
	},

	"NoMarkers stores only values": {repeated(0), func(h *history, _ []*read) { h.config.NoMarkers = true }},

	"a repeat spares what only Redis holds": {
		scenario{options: []string{"failover"}, steps: []step{{do: restartRedis}}},
		func(h *history, _ []*read) { h.destroyed = []string{"a value is gone"} },
	},
	"a restart brings no loaded value back": {losing(restartRedis, step{do: writeDirectly}, 0), returnFirst(2)},
	"no value lacks a field": {
		repeated(0, "rollout"), func(h *history, _ []*read) { h.incomplete = append(h.incomplete, h.end) },
	},
	"a restart brings no written copy back": {
		losing(restartRedis, step{do: invalidate}, 0),
		func(h *history, _ []*read) { h.oldCopies = []restoredCopy{{"Set", h.losses[0], h.end}} },
	},
	"no only copy is lost": {repeated(0, "rollout"), func(h *history, _ []*read) { h.lostCarts = writtenKeys }},
	"no increment is lost": {
		scenario{options: []string{"Store and Remove"}, steps: []step{{do: invalidate}}},
		func(h *history, _ []*read) { h.increments[1].value-- },
	},
	"a late cache gets its invalidations": {
		scenario{options: []string{"late caches"}, steps: []step{{do: cutLink, lasts: 50 * ms}}},
		func(h *history, _ []*read) { h.lateReads[0].read = "older" },
	},

	"nodes start and recover":                  {scenario{}, func(h *history, _ []*read) { h.refusals = []error{nearcache.ErrNoTracking} }},
	"calls do not panic":                       {repeated(0), func(_ *history, reads []*read) { _ = reads[0].survive(func() error { panic("broken") }) }},
	"calls return":                             {repeated(0), func(_ *history, reads []*read) { reads[0].ended = never }},
	"calls keep their deadline":                {scenario{steps: []step{{do: get, deadline: 20 * ms}}}, slowRead(0)},
	"stuck loads are abandoned":                {repeated(0), func(h *history, _ []*read) { h.loads[0].outcome = stuck }},
	"errors have a cause":                      {repeated(0), func(_ *history, reads []*read) { reads[0].err = errors.New("no cause") }},
	"errors of writes and fences have a cause": {scenario{steps: []step{{do: invalidate}}}, func(h *history, _ []*read) { h.calls[0].err = nearcache.ErrPending }},
	"FailSafe answers":                         {repeated(60*ms, "FailSafe"), failRead(1)},
	"BypassRedis does not wait for Redis":      {scenario{steps: []step{{do: get, bypass: nearcache.BypassRedis}}}, slowRead(0)},
	"accepted writes are in the source": {
		scenario{[]string{"Store and Remove"}, []step{{do: failSource, lasts: 50 * ms}, {do: remove}}},
		func(h *history, _ []*read) { h.calls[0].err = nearcache.ErrPending },
	},
	"the later bypass holds": {
		scenario{steps: []step{{do: bypassFleet, bypass: nearcache.BypassL1, lasts: 50 * ms}}},
		func(h *history, _ []*read) { h.calls[1].bypassed = nearcache.BypassL1 },
	},

	"unstorable loads are not stored": {repeated(60 * ms), func(h *history, _ []*read) { h.loads[0].staleInput = true }},
	"absences expire": {
		scenario{options: []string{"NegativeTTL"}, steps: []step{{do: get, key: absentKey, repeat: 1, every: 1100 * ms}}},
		func(h *history, _ []*read) { h.config.NegativeTTL = time.Second },
	},
	"LocalTTL limits L1": {repeated(450 * ms), func(h *history, _ []*read) { h.config.LocalTTL = 300 * ms }},
	"FailReads fails reads": {
		readDuring(step{do: cutLink, lasts: 300 * ms}), demandFailedReads,
	},
	"nothing is served past the bound": {
		scenario{options: []string{"MaxStaleness 10s", "TTL 1m"}, steps: []step{
			{do: get, repeat: 1, every: 60 * ms}, {after: 100 * ms, do: freezeLink, lasts: 1500 * ms}, {after: 1100 * ms, do: get},
		}},
		func(h *history, _ []*read) { h.options.MaxStaleness = time.Second },
	},
	"readers get their own values": {
		repeated(0, "readers overwrite"), func(_ *history, reads []*read) { reads[1].value.WasRead = true },
	},
	"readers get clones": {repeated(0, "Clone"), func(_ *history, reads []*read) { reads[1].value.Copy = false }},

	"a read waits for few loads": {repeated(60 * ms), repeatLoad},
	"one load per key":           {repeated(60 * ms), repeatLoad},
	"concurrent loads are limited": {
		scenario{steps: []step{{do: getMany, keys: hotKeys}}},
		func(h *history, _ []*read) { h.config.MaxConcurrentLoads = 2 },
	},
	"reads load before refreshes": {
		scenario{options: []string{"RefreshAhead", "MaxConcurrentLoads"}, steps: []step{
			{do: get}, {after: 1100 * ms, do: slowSource, lasts: 1500 * ms}, {do: get, key: absentKey}, {after: 5 * ms, do: get}, {after: 5 * ms, do: get, key: largeKey},
		}},
		func(h *history, _ []*read) { h.loads[2].span, h.loads[3].span = h.loads[3].span, h.loads[2].span },
	},
	"abandoned and queued loads are counted": {
		scenario{steps: []step{{do: stickLoader}, {do: get}}},
		func(h *history, _ []*read) { h.stats[0].Caches["a"] = nearcache.CacheStats{} },
	},
	"written items are not refreshed early": {
		scenario{options: []string{"Store and Remove"}, steps: []step{{do: set, ttl: shortTTL}, {after: 1100 * ms, do: get}}},
		func(h *history, _ []*read) { h.calls[0].ttl = time.Minute },
	},
	"batches load together": {
		scenario{options: []string{"LoadMany"}, steps: []step{{do: getMany, keys: 12}, {after: 900 * ms, do: get}}},
		repeatLoad,
	},
	"due items are refreshed":   {repeated(450*ms, "RefreshAhead"), func(h *history, _ []*read) { h.items[item{}].loads = h.loads[:1] }},
	"L1 answers repeated reads": {repeated(60 * ms), slowRead(2)},
	"commands are bounded": {
		repeated(450 * ms),
		func(h *history, _ []*read) { h.commands[0] = slices.Repeat(h.commands[0], 10) },
	},
	"nothing leaks": {scenario{}, func(h *history, _ []*read) { h.leaks = []string{"a goroutine"} }},

	"errors of derived values have a cause": {repeated(60 * ms), func(_ *history, reads []*read) { reads[2].stale = true }},
	"one computation per key": {
		scenario{options: []string{"derived"}, steps: []step{{do: get, level: 1, repeat: 1, every: 100 * ms}}},
		func(h *history, _ []*read) { h.computations[0].ended = never },
	},
	"derived values settle": {repeated(100 * ms), computeAgain},
	"degraded derived values are not kept": {
		repeated(100*ms, "ModeTTL"),
		func(h *history, reads []*read) {
			h.computations = slices.DeleteFunc(h.computations, func(m *computation) bool { return m.caller == reads[2].call })
		},
	},
	"a read computes each value once": {
		scenario{options: []string{"derived"}, steps: []step{{do: get, key: absentKey, level: maxLevel, side: 1}}},
		func(h *history, _ []*read) { h.computations = append(h.computations, new(*h.computations[2])) },
	},

	"Len counts the keys":            {scenario{options: []string{"mirror", "TTL 1m"}, steps: slices.Concat(losingPushes(step{}).steps[1:3], []step{{after: 1100 * ms, do: count}})}, nil},
	"errors of mirrors have a cause": {repeated(0), func(_ *history, reads []*read) { reads[0].found, reads[0].err = false, mirror.ErrLeased }},
	"errors in listings have a cause": {
		scenario{steps: []step{{do: overfillMirror, lasts: 50 * ms}, {after: 7000 * ms, do: getMany, keys: hotKeys}}},
		func(_ *history, reads []*read) { reads[0].unlisted = nearcache.ErrUnavailable },
	},
	"a mirror's Get asks Redis": {
		scenario{options: []string{"TTL 1m"}, steps: []step{{do: cutLink, lasts: 3000 * ms}, {after: 2000 * ms, do: getItem}}},
		func(_ *history, reads []*read) { reads[0].found, reads[0].err = false, nearcache.ErrUnavailable },
	},
	"mirrors answer at once": {repeated(60 * ms), slowRead(1)},
	"Watch does not go back": {
		scenario{steps: []step{{after: 60 * ms, do: set}, {after: 200 * ms, do: set}}},
		func(_ *history, reads []*read) { reads[2].value = reads[0].value },
	},
	"Watch delivers the final state": {losingPushes(step{do: get}), nil},
}

// mirrorMutants are further mutants of a mirror, most of which say "not there" wrongly.
var mirrorMutants = map[string]mutant{
	"values were written": {repeated(0), func(_ *history, reads []*read) { reads[0].garbled = true }},
	"bounded staleness":   {overwritten(step{do: garble}, 1100*ms), answerAbsent(1)},
	"Fresh": {
		scenario{options: []string{"TTL 1m"}, steps: []step{{do: remove}, {after: 60 * ms, do: dropPushes, lasts: 300 * ms}, {do: set, node: 1}, {after: 5 * ms, do: getMany, keys: hotKeys, bound: fresh}}},
		nil,
	},
	"read-your-writes": {overwritten(step{do: set}, 20*ms, "Store and Remove"), answerAbsent(1)},
}

// through sends the steps of a mutant to another reader. Derived values have two levels or more, so a bound that adds
// up would allow twice the staleness.
func (m mutant) through(r reader) mutant {
	s := scenario{slices.Clone(m.scenario.options), slices.Clone(m.scenario.steps)}
	if r == derivedReader {
		s.options = append(s.options, "derived")
	}
	if r&(mirrorReader|watchReader) != 0 && !settingsOf(s.options).mirrors {
		s.options = append(s.options, "mirror")
	}
	for i := range s.steps {
		if r == derivedReader && slices.Contains(readActions, s.steps[i].do) {
			s.steps[i].level = max(2, s.steps[i].level)
		}
		if settingsOf(s.options).mirrors {
			s.steps[i].cache = mirrored
		}
	}
	return mutant{s, m.damage}
}

// mustViolate expects that a guarantee is violated for a reader.
func (m mutant) mustViolate(t *testing.T, name string, by reader) {
	m = m.through(by)
	h := run(t, m.scenario)
	if m.damage != nil {
		if violations := check(h); len(violations) > 0 {
			t.Fatalf("before the damage: %v", violations)
		}
		var reads []*read
		for _, c := range h.calls {
			if c.reader() == by && !c.inner && len(c.reads) > 0 && c.reads[0].item.key == 0 && (by != watchReader || c.node == 0) {
				reads = append(reads, c.reads[0])
			}
		}
		m.damage(h, reads)
	}
	expected, unexpected := judge(m.scenario, h)
	if !slices.ContainsFunc(unexpected, func(f finding) bool {
		return f.violation.guarantee == name && (f.violation.call == nil || f.violation.call.reader() == by)
	}) {
		t.Errorf("the checker misses it, or takes it for one of %q\n%s", expected, h.trace())
	}
}

func TestEveryCheckCanFail(t *testing.T) {
	t.Parallel()
	readers := map[string]reader{"cache": cacheReader, "mirror": mirrorReader, "derived": derivedReader, "watcher": watchReader}
	for _, g := range guarantees {
		m, ok := mutants[g.name]
		if !ok {
			t.Fatalf("the guarantee %q has no mutant", g.name)
		}
		for name, r := range readers {
			if cmp.Or(g.readers, cacheReader)&r != 0 {
				t.Run(g.name+"/"+name, func(t *testing.T) { m.mustViolate(t, g.name, r) })
			}
		}
	}
}

func TestWrongAnswersOfAMirrorAreFound(t *testing.T) {
	t.Parallel()
	for name, m := range mirrorMutants {
		t.Run(name, func(t *testing.T) { m.mustViolate(t, name, mirrorReader) })
		t.Run(name+"/derived", func(t *testing.T) { m.through(mirrorReader).mustViolate(t, name, derivedReader) })
	}
}

func TestALeakedGoroutineIsFound(t *testing.T) {
	t.Parallel()
	if inBubble(t, func(*testing.T) {}) || !inBubble(t, func(*testing.T) { go func() { <-make(chan struct{}) }() }) {
		t.Error("inBubble does not tell a leak from none")
	}
}
