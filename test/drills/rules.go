package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A check is one way to break a rule of availability. It begins with the number of its rule.
type check string

const (
	// Rule 1: the staleness bound and Fresh hold. After Redis has lost writes, reads soon agree with the database again,
	// and the values that only Redis holds are still there. No write that has timed out replaces a later one.
	staleRead        check = "1 stale read"
	lostInvalidation check = "1 lost invalidation"
	destroyedValue   check = "1 destroyed value"
	overwrittenWrite check = "1 overwritten write"

	// Rule 2: a drop-in client fails no call through an event in which its plain client fails none of that kind.
	failedStart check = "2 failed start"
	failedCall  check = "2 failed call"

	// Rule 3: a typed call and Open return by their deadline, Close within RemoteTimeout after it, and a drop-in call about as soon as
	// its plain client's.
	lateStart check = "3 late start"
	lateCall  check = "3 late call"
	lateClose check = "3 late Close"
	hungCall  check = "3 hung call"
	panicked  check = "3 panic"

	// Rule 4: soon after the plain client works again, every call succeeds, L1 answers, and Health is clean. While Redis keeps
	// answering, no typed call fails. Health and Stats agree with a mirror's reads.
	neverWorks       check = "4 never works"
	needlessFailure  check = "4 needless failure"
	slowRecovery     check = "4 slow recovery"
	failedFirstWrite check = "4 failed first write"
	wrongReport      check = "4 wrong report"

	// Rule 5: afterwards connections, goroutines and the idle rates of commands and token requests return to what they were.
	moreConnections check = "5 connections"
	moreGoroutines  check = "5 goroutines"
	moreCommands    check = "5 commands"
	moreTokens      check = "5 token requests"
	leftBehind      check = "5 left after Close"

	// Rule 6: through an overload and after it, a typed cache fails no more reads than plain cache-aside.
	worseThanControl check = "6 failed reads"

	// Rule 7: soon after an event, the hits and failures of a busy drop-in client are back at their former level.
	fewerHits    check = "7 hits"
	moreFailures check = "7 failed calls"

	// Rule 8: while a name leads to a demoted server, a drop-in client's reads fail quickly, and dial little.
	dialStorm   check = "8 dials"
	slowFailure check = "8 slow failure"

	// Rule 9: a node under a CPU limit recovers by itself.
	staysCollapsed check = "9 collapse"
)

func (c check) isRate() bool { return c == moreCommands || c == moreTokens }

// inexcusable reports whether one instance counts, although it may not repeat.
func (c check) inexcusable() bool {
	wrongData := c == staleRead || c == lostInvalidation || c == destroyedValue || c == overwrittenWrite
	return wrongData || c == hungCall || c == panicked
}

// timed reports whether a slow machine alone can fail the check. A start has timeouts that a drop-in client cannot raise.
func (c check) timed() bool {
	overload := c == worseThanControl || c == fewerHits || c == moreFailures || c == staysCollapsed
	late := c == lateStart || c == lateCall || c == lateClose || c == slowFailure
	return overload || late || c.isRate() || c == failedStart || c == needlessFailure || c == failedFirstWrite
}

const (
	// goRedisTimeout is the default ReadTimeout of go-redis.
	goRedisTimeout = 5 * time.Second

	// soon is how much later than its plain client a client may work again.
	soon = 5 * nearcache.DefaultRemoteTimeout

	// grace is what a call may take beyond its limit, for the scheduler.
	grace = 300 * time.Millisecond

	// dropInDelay is how much longer than the slowest call of its plain client a drop-in call may take. Both wait up to a second between retries.
	dropInDelay = nearcache.DefaultRemoteTimeout + time.Second

	// A client opens some connections only when it needs them. So it may end with this many more for each server, and with their goroutines and pings.
	lazyConnections         = 8
	goroutinesPerConnection = 4
	spareGoroutines         = 10
)

// A finding is a check that a client has failed.
type finding struct {
	Check  check
	Detail string
}

// An outcome is what one client in one phase made of an event. The exported fields are the verdict.
type outcome struct {
	Client   string
	Phase    phase
	Failed   int           // calls
	Dials    int           // since the event began
	Took     time.Duration // to recover, or to close
	Never    bool          // it did not recover
	Findings []finding

	Comparison *comparison  // only in an overload drill
	Levels     *poolLevels  // only in a pool drill
	Stall      *stallResult // of a heavy stall
	Course     *course      // of a quota event

	client              *drillClient
	unfit               string // why it did not work before the event
	tallies             [callKinds]callTally
	stale, misreport    string
	hangs               bool
	atReplica           replicaReads
	recovery            recovery
	before, after, left usage // left is after Close
	servers             int   // after the event
}

// of returns the outcomes of a client in some phases.
func of(all []*outcome, client string, wanted ...phase) []*outcome {
	return lists.Filter(all, func(o *outcome) bool { return o.Client == client && slices.Contains(wanted, o.Phase) })
}

// plains returns the outcomes of the plain client that o is compared with. The phase hitsOnly excuses no other phase.
func (o *outcome) plains(all []*outcome) []*outcome {
	if o.Phase == hitsOnly {
		return of(all, o.client.plain, phases...)
	}
	return of(all, o.client.plain, commonPhases...)
}

// judgeDrill applies the rules to the clients of the library.
func judgeDrill(all []*outcome, e *drillEvent, untimed bool) {
	for _, o := range all {
		o.Failed = o.tallies[startCall].failed + o.tallies[readCall].failed + o.tallies[writeCall].failed
		o.Took, o.Never = o.recovery.after, o.recovery.why != ""
		if o.Phase == closing {
			o.Took = o.tallies[closeCall].longest
		}
		if o.client.plain == "" {
			continue
		}
		plains := o.plains(all)
		// A drop-in client reads where its plain client does, so it cannot be fresher.
		if o.stale != "" && (o.client.typed() || !slices.ContainsFunc(plains, func(p *outcome) bool { return p.stale != "" })) {
			o.find(staleRead, "%s", o.stale)
		}
		if o.hangs {
			o.find(hungCall, "a call has not returned long after its deadline")
		}
		if unfit := of(all, o.Client, steady)[0].unfit; unfit != "" {
			if o.Phase == steady {
				o.find(neverWorks, "before the event: %s", unfit)
			}
			continue
		}
		if o.misreport != "" {
			o.find(wrongReport, "%s", o.misreport)
		}
		if o.client.dropIn {
			o.compareCalls(plains, e)
			o.judgeReplicaReads()
		} else {
			o.judgeCalls(e.harmless)
		}
		o.judgeRecovery(plains, untimed)
		if o.Phase == hitsOnly {
			o.judgeFirstWrites(of(all, o.client.plain, hitsOnly)[0], e)
		}
		o.Findings = append(o.Findings, o.excess(all, untimed)...)
		if o.leaks(all) {
			o.find(leftBehind, "%d connections and %d goroutines", o.left.connections, o.left.goroutines)
		}
		o.Findings = lists.Filter(o.Findings, func(f finding) bool { return !untimed || !f.Check.timed() })
	}
}

func (o *outcome) find(c check, format string, args ...any) {
	o.Findings = append(o.Findings, finding{c, fmt.Sprintf(format, args...)})
}

var lateChecks = [callKinds]check{
	startCall: lateStart, readCall: lateCall, writeCall: lateCall, popCall: lateCall, closeCall: lateClose,
	unusualCall: lateCall,
}

func (o *outcome) judgeCalls(harmless bool) {
	for kind := range callKinds {
		t, allowed := o.tallies[kind], grace
		if kind == closeCall {
			allowed += nearcache.DefaultRemoteTimeout
		}
		if t.overrun > allowed {
			o.find(lateChecks[kind], "a %v returns %v after its deadline", kind, t.overrun.Round(time.Millisecond))
		}
		if harmless && o.Phase == steady && t.failed > 0 {
			o.find(needlessFailure, "%d of %d %vs fail while Redis answers: %s", t.failed, t.calls, kind, t.failure)
		}
	}
}

// endedByMove returns how many failures of a kind are due to a new primary. NewRueidis ends what waits on the old one,
// whereas rueidis stays until that server is demoted. So one pop may fail, and a subscription may start over once.
func (o *outcome) endedByMove(kind callKind, e *drillEvent) int {
	switch {
	case !e.replacesPrimary || o.client.plain != plainRueidis:
		return 0
	case kind == popCall:
		return min(1, o.tallies[kind].failed)
	case kind == listenCall:
		return min(1, o.tallies[kind].resubscribed)
	}
	return 0
}

func (o *outcome) compareCalls(plains []*outcome, e *drillEvent) {
	plainReadsFail := slices.ContainsFunc(plains, func(p *outcome) bool { return p.tallies[readCall].failed > 0 })
	for kind := range unusualCall {
		t, failed, slowest := o.tallies[kind], 0, time.Duration(0)
		for _, p := range plains {
			failed, slowest = failed+p.tallies[kind].failed, max(slowest, p.tallies[kind].longest)
		}
		if plainReadsFail { // a drop-in client reads later, so it can meet an outage that began after the plain start
			t.failed -= t.firstReads
		}
		if e.lateName { // the plain client accepts a replica, which has no staleness bound
			t.failed -= t.atReplica
		}
		if t.failed > o.endedByMove(kind, e) && failed == 0 {
			c := failedCall
			if kind == startCall {
				c = failedStart
			}
			o.find(c, "%d of %d %vs fail, and none of %s: %s", t.failed, t.calls, kind, o.client.plain, t.failure)
		}
		// go-redis retries some calls after its timeout and fails others. Chance decides which one meets a stall.
		plainTimedOut := o.client.plain == plainGoRedis && failed > 0 && slowest >= goRedisTimeout
		plainWasRefused := e.lateName && kind == writeCall && failed > 0 // NewRueidis retries until the name moves
		outlasted := (plainTimedOut || plainWasRefused) && o.tallies[kind].failed == 0
		limit := slowest + dropInDelay
		if kind == startCall { // Attach waits for all of dropInDelay, its Dialer.Timeout, before it asks go-redis
			limit += grace
		}
		if !kind.isSubscription() && !outlasted && t.slowest > limit {
			o.find(lateChecks[kind], "a %v takes %v, and with %s %v", kind, t.slowest.Round(time.Millisecond), o.client.plain, slowest.Round(time.Millisecond))
		}
	}
}

func (o *outcome) judgeRecovery(plains []*outcome, untimed bool) {
	var reference time.Duration
	for _, p := range plains {
		if p.recovery.why == "" {
			reference = max(reference, p.recovery.after)
		} else if o.client.dropIn {
			return // the plain client does not recover either
		}
	}
	switch r := o.recovery; {
	case r.why != "":
		o.find(slowRecovery, "not after %v: %s", r.after.Round(time.Second), r.why)
	case !untimed && r.after-r.stalled > reference+soon:
		o.find(slowRecovery, "after %v, and %s after %v: %s", r.after.Round(time.Millisecond), o.client.plain, reference.Round(time.Millisecond), r.last)
	}
}

// excess returns what an idle client uses beyond what it did before the event. A drop-in client may add what its plain client adds.
func (o *outcome) excess(all []*outcome, untimed bool) []finding {
	first := of(all, o.Client, steady)[0]
	if o.client.plain == "" || o.Phase == closing || o.Phase == hitsOnly || first.unfit != "" {
		return nil
	}
	base, now := first.before, o.after
	from, to := of(all, o.client.plain, steady)[0].before, of(all, o.client.plain, o.Phase)[0].after
	if o.client.dropIn {
		base.connections += max(0, to.connections-from.connections)
		base.goroutines += max(0, to.goroutines-from.goroutines)
		base.commands += max(0, to.commands-from.commands)
		base.tokens += max(0, to.tokens-from.tokens)
	}
	added := max(0, now.connections-base.connections)
	var found outcome
	if added > lazyConnections*o.servers {
		found.find(moreConnections, "%d, from %d", now.connections, first.before.connections)
	}
	kept := 0 // rueidis stays connected to the addresses that it was given, also below Attach
	if plain := of(all, plainRueidis, o.Phase); len(plain) > 0 {
		kept = plain[0].after.departed
	}
	if now.departed > kept {
		found.find(moreConnections, "%d to a server that has left", now.departed)
	}
	if now.goroutines > base.goroutines+goroutinesPerConnection*added+spareGoroutines {
		found.find(moreGoroutines, "%d, from %d", now.goroutines, first.before.goroutines)
	}
	if !untimed && now.commands > 2*base.commands+float64(2*added+5) {
		found.find(moreCommands, "%.0f a second, from %.0f", now.commands, first.before.commands)
	}
	if !untimed && now.tokens > 2*base.tokens+float64(added+2) {
		found.find(moreTokens, "%.0f a second, from %.0f", now.tokens, first.before.tokens)
	}
	return found.Findings
}

// leaks reports whether a closed client holds something. A drop-in client is excused if its plain client does too.
func (o *outcome) leaks(all []*outcome) bool {
	holds := func(o *outcome) bool { return o.left.connections+o.left.goroutines > 0 }
	return o.client.plain != "" && holds(o) && (o.client.typed() || !slices.ContainsFunc(o.plains(all), holds))
}
