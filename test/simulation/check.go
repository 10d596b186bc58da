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
	readers reader // whose reads or calls it covers; 0: cacheReader
	ofRead  func(*history, *read) string
	ofCall  func(*history, *call) string
	ofWhole func(*history) string
}

const (
	bounding  = cacheReader | mirrorReader | derivedReader // the readers that keep a staleness bound
	anyReader = bounding | watchReader
)

func (g guarantee) covers(c *call) bool { return cmp.Or(g.readers, cacheReader)&c.reader() != 0 }

// guarantees is the checker. To add a check, add a line here and a broken history to check_test.go.
var guarantees = []guarantee{
	// check_coherence.go
	{name: "values were written", readers: anyReader, ofRead: checkOrigin},
	{name: "bounded staleness", readers: bounding, ofRead: checkStaleness},
	{name: "Fresh", readers: bounding, ofRead: checkFresh},
	{name: "Fence", readers: bounding, ofRead: checkFence},
	{name: "read-your-writes", readers: bounding, ofRead: checkOwnWrites},
	{name: "sessions read their writes", readers: bounding, ofRead: checkSession},
	{name: "monotonic reads", readers: cacheReader | mirrorReader, ofRead: checkMonotonic},
	{name: "no stale fill", readers: cacheReader | derivedReader, ofRead: checkFill},
	{name: "deleted data stays deleted", readers: bounding, ofRead: checkDeleted},
	{name: "accepted writes are in the source", ofCall: checkCommitted},
	{name: "values expire", readers: bounding, ofRead: checkExpiry},

	// check_availability.go
	{name: "nodes start and recover", ofWhole: checkStart},
	{name: "calls do not panic", readers: bounding, ofCall: checkPanic},
	{name: "calls return", readers: bounding, ofCall: checkReturn},
	{name: "calls keep their deadline", readers: bounding, ofCall: checkDeadline},
	{name: "stuck loads are abandoned", ofRead: checkAbandoned},
	{name: "errors have a cause", ofRead: checkError},
	{name: "errors of writes and fences have a cause", ofCall: checkCallError},
	{name: "FailSafe answers", ofRead: checkFailSafe},
	{name: "BypassRedis does not wait for Redis", ofRead: checkBypassRedis},
	{name: "the later bypass holds", ofCall: checkBypassOrder},

	// check_options.go
	{name: "unstorable loads are not stored", ofRead: checkDiscarded},
	{name: "absences expire", ofRead: checkAbsence},
	{name: "LocalTTL limits L1", ofRead: checkLocalTTL},
	{name: "FailReads fails reads", ofRead: checkFailReads},
	{name: "nothing is served past the bound", readers: cacheReader | mirrorReader, ofRead: checkUnconfirmed},
	{name: "readers get clones", ofRead: checkClone},

	// check_cost.go
	{name: "a read waits for few loads", ofRead: checkConvoy},
	{name: "one load per key", ofWhole: checkSingleLoad},
	{name: "concurrent loads are limited", ofWhole: checkLoadLimit},
	{name: "reads load before refreshes", ofCall: checkPriority},
	{name: "abandoned and queued loads are counted", ofWhole: checkLoadStats},
	{name: "batches load together", ofCall: checkBatching},
	{name: "due items are refreshed", ofRead: checkRefresh},
	{name: "written items are not refreshed early", ofCall: checkEarlyRefresh},
	{name: "L1 answers repeated reads", ofRead: checkHit},
	{name: "commands are bounded", ofCall: checkCommands},
	{name: "nothing leaks", ofWhole: checkLeaks},

	// check_contract.go and check_requests.go: the six lines of the contract in docs/loaders.md
	{name: "a live node's load is not repeated", ofWhole: checkNotRepeated},
	{name: "an extra attempt only adds a chance", ofRead: checkExtraAttempt},
	{name: "a loaded value is not withheld", ofRead: checkNotWithheld},
	{name: "only harmful loads are cancelled", ofWhole: checkCancellations},
	{name: "a backlog is shed", ofWhole: checkShedding},
	{name: "nobody gets another reader's cancellation", ofRead: checkForeignCancellation},
	{name: "a transaction is its caller's", ofCall: checkTransaction},
	{name: "a scoped load stays inside its call", ofWhole: checkScoped},

	// check_markers.go
	{name: "NoMarkers stores only values", ofWhole: checkOnlyValues},

	// check_no_load.go
	{name: "NoLoad only looks", readers: cacheReader | derivedReader, ofCall: checkOnlyLooks},
	{name: "NoLoad finds what Redis holds", ofRead: checkLookFinds},

	// check_own_loaders.go
	{name: "a loader gets only its call's keys", ofWhole: checkOwnKeys},
	{name: "a read starts only its own loader", ofWhole: checkOwnLoader},
	{name: "only a read without a loader misses", ofRead: checkNotCached},
	{name: "a read without a loader waits for a load", ofRead: checkJoinsLoad},
	{name: "Warm skips what is not cached", ofCall: checkWarmSkips},
	{name: "LoadPerCall refuses Update", ofCall: checkUpdateRefused},

	// bystanders.go
	{name: "only named keys are deleted", ofWhole: checkBystanders},

	// failover.go
	{name: "a repeat spares what only Redis holds", ofWhole: checkOnlyCopies},

	// counter.go
	{name: "no increment is lost", ofWhole: checkCounter},

	// transfers.go
	{name: "each transfer moves one unit", ofWhole: checkTransfers},

	// check_derived.go
	{name: "errors of derived values have a cause", readers: derivedReader, ofRead: checkDerivedError},
	{name: "one computation per key", ofWhole: checkCoalesced},
	{name: "degraded derived values are not kept", readers: derivedReader, ofRead: checkNotKept},
	{name: "derived values settle", readers: derivedReader, ofCall: checkSettles},

	// diamond.go
	{name: "a read computes each value once", ofWhole: checkComputedOnce},

	// check_mirror.go
	{name: "Len counts the keys", readers: mirrorReader | derivedReader, ofCall: checkLen},
	{name: "errors of mirrors have a cause", readers: mirrorReader, ofRead: checkMirrorError},
	{name: "errors in listings have a cause", readers: mirrorReader, ofCall: checkUnlisted},
	{name: "a mirror's Get asks Redis", readers: mirrorReader, ofRead: checkMirrorAsks},
	{name: "mirrors answer at once", readers: mirrorReader, ofRead: checkMirrorIsLocal},
	{name: "Watch does not go back", readers: watchReader, ofRead: checkWatchOrder},
	{name: "Watch delivers the final state", readers: watchReader, ofRead: checkWatchEnd},
}

// A violation is a guarantee that a run has broken.
type violation struct {
	guarantee string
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
				violations = append(violations, violation{g.name, text, c, r})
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
