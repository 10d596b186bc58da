package services

import (
	"fmt"
	"slices"
	"time"
)

// An exchange is a request and its response. Times count from the start of the run.
type exchange struct {
	request
	began, ended time.Duration
	answers      answers // nil if the request failed
	failure      string
}

// A history holds the exchanges of both services. Those of one tenant are in the order of their rounds.
//
// An uncached exchange spans its whole round, in which the cached service gets the same write. So the cached service
// may show a new answer from the exchange's beginning, and must show it once the staleness bound has passed after its
// end.
type history struct{ uncached, cached []exchange }

type faultKind string

const (
	wrongAnswer faultKind = "wrong answer"   // the uncached service had not given it
	staleAnswer faultKind = "stale answer"   // the uncached service gave it, but before the staleness bound
	failed      faultKind = "failed request" // its client had not given up
	unequalRow  faultKind = "unequal row"    // only one of the databases has it
)

type fault struct {
	kind    faultKind
	subject string // the endpoint or the table
	detail  string
}

type tenantItem struct{ tenant, item string }

// A truth is an answer of the uncached service, and the span of its round.
type truth struct {
	answer       string
	began, ended time.Duration
}

// judge returns the faults of a history.
func (h history) judge(bound time.Duration) (faults []fault) {
	uncached := slices.DeleteFunc(slices.Clone(h.uncached), exchange.metOrphan)
	for _, e := range slices.Concat(uncached, h.cached) {
		if e.failure != "" && !e.gaveUp() {
			faults = append(faults, fault{failed, e.endpoint, e.path() + ": " + e.failure})
		}
	}
	truths := make(map[tenantItem][]truth)
	for _, e := range h.uncached {
		for item, answer := range e.answers {
			key := tenantItem{e.tenant, item}
			truths[key] = append(truths[key], truth{answer, e.began, e.ended})
		}
	}
	for _, e := range h.cached {
		for item, answer := range e.answers {
			kind := judgeAnswer(answer, truths[tenantItem{e.tenant, item}], e.began-bound, e.ended)
			if kind != "" {
				detail := fmt.Sprintf("%s at %v: %s is %q", e.path(), e.began, item, answer)
				faults = append(faults, fault{kind, e.endpoint, detail})
			}
		}
	}
	return faults
}

// judgeAnswer returns "" if the answer was true at some time between from and to.
func judgeAnswer(answer string, truths []truth, from, to time.Duration) faultKind {
	kind := wrongAnswer
	for i, t := range truths {
		if t.answer != answer || t.began > to {
			continue
		}
		replaced := i+1 < len(truths) && truths[i+1].ended < from
		if !replaced {
			return ""
		}
		kind = staleAnswer
	}
	return kind
}

func (e exchange) gaveUp() bool { return e.patience > 0 && e.ended-e.began >= e.patience }

// metOrphan reports the one failure that the uncached service has by design. The cache returns the other orders.
func (e exchange) metOrphan() bool { return e.endpoint == "orders" && isOrphanFailure(e.failure) }

// A row is a row of a database, as text.
type row struct{ Table, Text string }

// compareRows returns a fault for each row that only one database has.
func compareRows(uncached, cached []row) (faults []fault) {
	onlyIn := func(side string, rows, others []row) {
		for _, r := range rows {
			if !slices.Contains(others, r) {
				faults = append(faults, fault{unequalRow, r.Table, "only " + side + ": " + r.Text})
			}
		}
	}
	onlyIn("uncached", uncached, cached)
	onlyIn("cached", cached, uncached)
	return faults
}
