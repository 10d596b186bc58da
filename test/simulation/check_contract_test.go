package simulation

import (
	"context"
	"time"
)

// These are the scenarios and the damages of the mutants for the contract of loads.

// behindSlowLoad has a reader on node 1 meet the slow load of another read.
func behindSlowLoad(first step, deadline time.Duration) scenario {
	return scenario{[]string{"LoadMany", "LoadTimeout 2s"}, []step{
		{do: crawlSource, lasts: 5 * ms}, first, {after: 10 * ms, do: getItem, node: 1, deadline: deadline},
	}}
}

// behindLateLease has a reader on node 1 meet a load that has already run for some time.
func behindLateLease(after, deadline time.Duration) scenario {
	s := behindSlowLoad(step{do: getItem}, deadline)
	s.steps[2].after = after
	return s
}

// slowShortHedge has a short hedge run out of its time, while a patient reader waits on its node.
var slowShortHedge = scenario{[]string{"LoadTimeout 2s"}, []step{
	{do: crawlSource, lasts: 1000 * ms},
	{do: getItem},
	{after: 10 * ms, do: getItem, node: 1},
	{after: 300 * ms, do: getItem, node: 1, deadline: 400 * ms},
}}

// behindSlowStore is slowShortHedge behind the marker of a write.
var behindSlowStore = scenario{[]string{"Store and Remove", "LoadTimeout 2s"}, []step{
	{do: crawlSource, lasts: 1000 * ms},
	{do: set},
	{after: 10 * ms, do: getItem, node: 1},
	{after: 10 * ms, do: getItem, node: 1, deadline: 400 * ms},
}}

// committedLate caches the old row between a deletion and its commit, and reads twice after the repeat.
var committedLate = scenario{[]string{"TTL 1m"}, []step{
	{do: invalidate, commitsAfter: 300 * ms},
	{after: 10 * ms, do: getItem, node: 1},
	{after: 4000 * ms, do: getItem, node: 1},
	{after: 1000 * ms, do: getItem, node: 1},
}}

// behindSilentNode has a hedged load fail, while the first one runs on a node that has lost Redis.
var behindSilentNode = scenario{[]string{"LoadTimeout 2s"}, []step{
	{do: crawlSource, lasts: 5 * ms},
	{do: getItem},
	{after: 10 * ms, do: freezeData, lasts: 700 * ms},
	{do: failSource, lasts: 800 * ms},
	{do: getItem, node: 1, deadline: 1200 * ms},
}}

// stalledAt freezes Redis some time after a read has begun.
func stalledAt(after time.Duration) scenario {
	return scenario{steps: []step{{do: get, deadline: 400 * ms}, {after: after, do: freezeData, lasts: 700 * ms}}}
}

// backlogOf leaves so many loads without a reader, and then starts another load.
func backlogOf(loads int) scenario {
	return scenario{[]string{"LoadTimeout 2s"}, []step{
		{do: get, key: 20},
		{after: 100 * ms, do: crawlSource, lasts: 1000 * ms},
		{do: getMany, keys: loads, deadline: 100 * ms},
		{after: 300 * ms, do: get, key: 21},
	}}
}

// inTransactionAfter has a read in a transaction follow another read, whose load is still running.
func inTransactionAfter(first step) scenario {
	return scenario{[]string{"transaction"}, []step{first, {after: 10 * ms, do: get, inTransaction: true}}}
}

// loadBeside gives a read a load of its own, which begins some time after the read and before the first load ends.
func loadBeside(n int, after time.Duration) func(*history, []*read) {
	return func(h *history, reads []*read) {
		r, t := reads[n], h.items[item{}]
		second := *t.loads[0]
		second.node, second.caller = r.node, r.call
		second.began = moment{r.began.order, r.began.at + after}
		t.loads = append(t.loads, &second)
	}
}

// failEarly ends a read with the source's error, after some time.
func failEarly(n int, after time.Duration) func(*history, []*read) {
	return func(h *history, reads []*read) {
		failRead(n)(h, reads)
		reads[n].ended.at, reads[n].left = reads[n].began.at+after, false
	}
}

func timeOut(n int) func(*history, []*read) {
	return func(_ *history, reads []*read) {
		r := reads[n]
		r.answer, r.err = answer{}, context.DeadlineExceeded
		r.ended.at, r.left = r.began.at+r.deadline, true
	}
}

func cancelLoad(n int) func(*history, []*read) {
	return func(h *history, _ []*read) {
		l := h.loads[n]
		l.outcome, l.cancelled = failed, true
		l.ended.at -= ms
	}
}

// spareLoads lets the cancelled loads run to their ends.
func spareLoads(h *history, _ []*read) {
	for _, l := range h.loads {
		if l.cancelled {
			l.outcome, l.cancelled = succeeded, false
			l.ended.at = l.began.at + crawlLoadTime
		}
	}
}
