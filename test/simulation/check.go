package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A guarantee is one documented property. It has one of the three checks, which returns what is wrong, or "".
type guarantee struct {
	name    string
	class   class
	readers reader // whose reads or calls it covers; 0: cacheReader
	ofRead  func(*history, *read) string
	ofCall  func(*history, *call) string
	ofWhole func(*history) string
}

// A class says what a violation means to a user. A search tolerates rare violations of one class: see campaign.
type class string

const (
	// wrongAnswer includes lost data, a leak, an exceeded limit, and a call that fails or hangs when it must not.
	wrongAnswer class = "wrong answer"
	// cost is needless work or waiting, while all answers are right.
	cost class = "cost"
)

const (
	bounding  = cacheReader | mirrorReader | derivedReader // the readers that keep a staleness bound
	anyReader = bounding | watchReader
)

func (g guarantee) covers(c *call) bool { return cmp.Or(g.readers, cacheReader)&c.reader() != 0 }

// guarantees is the checker. To add a check, add a line here, a broken history to check_test.go, and its name to
// README.md.
var guarantees = []guarantee{
	// check_coherence.go
	{name: "values were written", class: wrongAnswer, readers: anyReader, ofRead: checkOrigin},
	{name: "bounded staleness", class: wrongAnswer, readers: bounding, ofRead: checkStaleness},
	{name: "Fresh", class: wrongAnswer, readers: bounding, ofRead: checkFresh},
	{name: "Fence", class: wrongAnswer, readers: bounding, ofRead: checkFence},
	{name: "read-your-writes", class: wrongAnswer, readers: bounding, ofRead: checkOwnWrites},
	{name: "sessions read their writes", class: wrongAnswer, readers: bounding, ofRead: checkSession},
	{name: "handlers read earlier writes", class: wrongAnswer, readers: bounding, ofRead: checkHandler},
	{name: "monotonic reads", class: wrongAnswer, readers: cacheReader | mirrorReader, ofRead: checkMonotonic},
	{name: "no stale fill", class: wrongAnswer, readers: cacheReader | derivedReader, ofRead: checkFill},
	{name: "deleted data stays deleted", class: wrongAnswer, readers: bounding, ofRead: checkDeleted},
	{name: "accepted writes are in the source", class: wrongAnswer, ofCall: checkCommitted},
	{name: "values expire", class: wrongAnswer, readers: bounding, ofRead: checkExpiry},

	// check_availability.go
	{name: "nodes start and recover", class: wrongAnswer, ofWhole: checkStart},
	{name: "calls do not panic", class: wrongAnswer, readers: bounding, ofCall: checkPanic},
	{name: "calls return", class: wrongAnswer, readers: bounding, ofCall: checkReturn},
	{name: "calls keep their deadline", class: wrongAnswer, readers: bounding, ofCall: checkDeadline},
	{name: "stuck loads are abandoned", class: wrongAnswer, ofRead: checkAbandoned},
	{name: "errors have a cause", class: wrongAnswer, ofRead: checkError},
	{name: "errors of writes and fences have a cause", class: wrongAnswer, ofCall: checkCallError},
	{name: "FailSafe answers", class: wrongAnswer, ofRead: checkFailSafe},
	{name: "BypassRedis does not wait for Redis", class: wrongAnswer, ofRead: checkBypassRedis},
	{name: "the later bypass holds", class: wrongAnswer, ofCall: checkBypassOrder},

	// check_options.go
	{name: "unstorable loads are not stored", class: wrongAnswer, ofRead: checkDiscarded},
	{name: "absences expire", class: wrongAnswer, ofRead: checkAbsence},
	{name: "LocalTTL limits L1", class: wrongAnswer, ofRead: checkLocalTTL},
	{name: "FailReads fails reads", class: wrongAnswer, ofRead: checkFailReads},
	{name: "nothing is served past the bound", class: wrongAnswer, readers: cacheReader | mirrorReader, ofRead: checkUnconfirmed},
	{name: "readers get their own values", class: wrongAnswer, ofRead: checkOwnValue},
	{name: "readers get clones", class: wrongAnswer, ofRead: checkClone},

	// check_cost.go
	{name: "a read waits for few loads", class: cost, ofRead: checkConvoy},
	{name: "one load per key", class: cost, ofWhole: checkSingleLoad},
	{name: "concurrent loads are limited", class: wrongAnswer, ofWhole: checkLoadLimit},
	{name: "reads load before refreshes", class: cost, ofCall: checkPriority},
	{name: "abandoned and queued loads are counted", class: wrongAnswer, ofWhole: checkLoadStats},
	{name: "batches load together", class: cost, ofCall: checkBatching},
	{name: "due items are refreshed", class: cost, ofRead: checkRefresh},
	{name: "written items are not refreshed early", class: cost, ofCall: checkEarlyRefresh},
	{name: "L1 answers repeated reads", class: cost, ofRead: checkHit},
	{name: "commands are bounded", class: cost, ofCall: checkCommands},
	{name: "nothing leaks", class: wrongAnswer, ofWhole: checkLeaks},

	// check_contract.go and check_requests.go: the six lines of the contract in docs/loaders.md
	{name: "a live node's load is not repeated", class: cost, ofWhole: checkNotRepeated},
	{name: "an extra attempt only adds a chance", class: wrongAnswer, ofRead: checkExtraAttempt},
	{name: "a loaded value is not withheld", class: wrongAnswer, ofRead: checkNotWithheld},
	{name: "a read waits for a healthy store", class: cost, ofRead: checkAwaitsStore},
	{name: "only harmful loads are cancelled", class: cost, ofWhole: checkCancellations},
	{name: "a backlog is shed", class: cost, ofWhole: checkShedding},
	{name: "nobody gets another reader's cancellation", class: wrongAnswer, ofRead: checkForeignCancellation},
	{name: "a transaction is its caller's", class: wrongAnswer, ofCall: checkTransaction},
	{name: "nobody gets another transaction's row", class: wrongAnswer, ofRead: checkPrivate},
	{name: "a scoped load stays inside its call", class: wrongAnswer, ofWhole: checkScoped},

	// check_markers.go
	{name: "NoMarkers stores only values", class: wrongAnswer, ofWhole: checkOnlyValues},

	// check_no_load.go
	{name: "NoLoad only looks", class: wrongAnswer, readers: cacheReader | derivedReader, ofCall: checkOnlyLooks},
	{name: "NoLoad finds what Redis holds", class: wrongAnswer, ofRead: checkLookFinds},

	// check_own_loaders.go
	{name: "a loader gets only its call's keys", class: wrongAnswer, ofWhole: checkOwnKeys},
	{name: "a read starts only its own loader", class: wrongAnswer, ofWhole: checkOwnLoader},
	{name: "only a read without a loader misses", class: wrongAnswer, ofRead: checkNotCached},
	{name: "a read without a loader waits for a load", class: wrongAnswer, ofRead: checkJoinsLoad},
	{name: "Warm skips what is not cached", class: wrongAnswer, ofCall: checkWarmSkips},
	{name: "LoadPerCall refuses Update", class: wrongAnswer, ofCall: checkUpdateRefused},

	// bystanders.go
	{name: "only named keys are deleted", class: wrongAnswer, ofWhole: checkBystanders},

	// failover.go
	{name: "a repeat spares what only Redis holds", class: wrongAnswer, ofWhole: checkOnlyCopies},

	// stamps.go
	{name: "a restart brings no loaded value back", class: wrongAnswer, ofRead: checkRestored},
	{name: "no value lacks a field", class: wrongAnswer, ofWhole: checkFields},

	// copies.go
	{name: "a restart brings no written copy back", class: wrongAnswer, ofWhole: checkWrittenCopies},
	{name: "no only copy is lost", class: wrongAnswer, ofWhole: checkCarts},

	// counter.go
	{name: "no increment is lost", class: wrongAnswer, ofWhole: checkCounter},

	// late_caches.go
	{name: "a late cache gets its invalidations", class: wrongAnswer, ofWhole: checkLateCaches},

	// check_derived.go
	{name: "errors of derived values have a cause", class: wrongAnswer, readers: derivedReader, ofRead: checkDerivedError},
	{name: "one computation per key", class: cost, ofWhole: checkCoalesced},
	{name: "degraded derived values are not kept", class: wrongAnswer, readers: derivedReader, ofRead: checkNotKept},
	{name: "derived values settle", class: cost, readers: derivedReader, ofCall: checkSettles},

	// diamond.go
	{name: "a read computes each value once", class: cost, ofWhole: checkComputedOnce},

	// check_mirror.go
	{name: "Len counts the keys", class: wrongAnswer, readers: mirrorReader | derivedReader, ofCall: checkLen},
	{name: "errors of mirrors have a cause", class: wrongAnswer, readers: mirrorReader, ofRead: checkMirrorError},
	{name: "errors in listings have a cause", class: wrongAnswer, readers: mirrorReader, ofCall: checkUnlisted},
	{name: "a mirror's Get asks Redis", class: wrongAnswer, readers: mirrorReader, ofRead: checkMirrorAsks},
	{name: "mirrors answer at once", class: wrongAnswer, readers: mirrorReader, ofRead: checkMirrorIsLocal},
	{name: "Watch does not go back", class: wrongAnswer, readers: watchReader, ofRead: checkWatchOrder},
	{name: "Watch delivers the final state", class: wrongAnswer, readers: watchReader, ofRead: checkWatchEnd},
}

// A violation is a guarantee that a run has broken.
type violation struct {
	guarantee string
	class     class
	text      string
	call      *call // nil if the violation concerns the whole run
	read      *read // nil unless it concerns one item of a read
}

func (v violation) String() string {
	subject := ""
	switch {
	case v.read != nil:
		subject = v.read.String() + ": "
	case v.call != nil:
		subject = v.call.String() + ": "
	}
	return fmt.Sprintf("%q is violated: %s%s", v.guarantee, subject, v.text)
}

func check(h *history) (violations []violation) {
	var reads []*read
	for _, i := range h.sortedItems() {
		reads = append(append(reads, h.items[i].reads...), h.items[i].indirect...)
	}
	reads = slices.DeleteFunc(reads, func(r *read) bool { return errors.Is(r.err, errNoAnswer) || !r.ended.before(h.end) })
	views := [len(cacheNames)]*history{h, h, h.of(mirrored)}
	for _, g := range guarantees {
		report := func(text string, c *call, r *read) {
			if text != "" {
				violations = append(violations, violation{g.name, g.class, text, c, r})
			}
		}
		switch {
		case g.ofWhole != nil:
			report(g.ofWhole(h), nil, nil)
		case g.ofCall != nil:
			for _, c := range h.calls {
				if g.covers(c) {
					report(g.ofCall(views[c.cache], c), c, nil)
				}
			}
		default:
			for _, r := range reads {
				if g.covers(r.call) {
					report(g.ofRead(views[r.cache], r.judged()), r.call, r)
				}
			}
		}
	}
	return violations
}

func (h *history) sortedItems() []item {
	return slices.SortedFunc(maps.Keys(h.items), func(a, b item) int { return cmp.Or(a.cache-b.cache, a.key-b.key) })
}

func (s span) String() string {
	if s.ended == never {
		return fmt.Sprintf("from %v", s.began.at)
	}
	return fmt.Sprintf("from %v to %v", s.began.at, s.ended.at)
}

func (c *call) String() string {
	s := c.step
	s.after, s.repeat, s.every = 0, 0, 0
	return fmt.Sprintf("%v %v", s, c.span)
}

func (r *read) String() string {
	answer := "no value"
	switch {
	case r.err != nil:
		answer = fmt.Sprintf("the error %.120q", r.err)
	case r.garbled:
		answer = "an undecodable value"
	case r.found:
		answer = fmt.Sprintf("version %d (load %d, stale %v)", r.value.Version, r.value.Load, r.stale)
	}
	return fmt.Sprintf("%v returned %s for %v", r.call, answer, r.item)
}

// trace lists the events of a run and all that concerns the hot keys, in the order of their beginnings.
func (h *history) trace() string {
	lines := map[int]string{}
	for _, e := range h.events {
		lines[e.began.order] = fmt.Sprintf("%s on node %d %v", e.do, e.node, e.span)
	}
	for _, l := range h.losses {
		lines[l.began.order] = fmt.Sprintf("Redis loses the writes %v", l.span)
	}
	for _, c := range h.calls {
		lines[c.began.order] = fmt.Sprintf("%v: %.120v", c, c.err)
		if len(c.writes) > 0 {
			lines[c.began.order] += fmt.Sprintf(", version %d", c.writes[0].version)
		}
	}
	for _, i := range h.sortedItems() {
		for _, r := range slices.Concat(h.items[i].reads, h.items[i].indirect) {
			if r.found && i.key < hotKeys {
				lines[r.began.order] += fmt.Sprintf(", %v is version %d of load %d", i, r.value.Version, r.value.Load)
			}
		}
	}
	for n, l := range h.loads {
		lines[l.began.order] = fmt.Sprintf("load %d on node %d %v %s: %.80s", n+1, l.node, l.span, l.outcome, fmt.Sprint(l.rows))
		if l.caller != nil {
			lines[l.began.order] += fmt.Sprintf(", for the call at %v", l.caller.began.at)
		}
	}
	for _, m := range h.computations {
		lines[m.began.order] = fmt.Sprintf("computation of %+v on node %d %v: %.80v", m.key, m.node, m.span, m.err)
	}
	var text strings.Builder
	for _, order := range slices.Sorted(maps.Keys(lines)) {
		text.WriteString(lines[order] + "\n")
	}
	return text.String()
}
