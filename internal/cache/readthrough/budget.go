package readthrough

import (
	"cmp"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// A budget divides the time of one read. An instant of 0 means never.
type budget struct {
	// check is when the read stops waiting for a fence, and looks for deletions so that fail-safe can answer.
	check localcache.Instant

	// fallBack is when fail-safe answers although the flights still run.
	fallBack localcache.Instant

	// lastMoment is the latest fallBack that still meets the caller's deadline.
	lastMoment localcache.Instant

	// hedge is when the read next considers a hedged load: see hedge.go.
	hedge localcache.Instant

	// half is when the read has used half its time. From then on, it considers a hedged load after each interval.
	half     localcache.Instant
	interval time.Duration

	deadline localcache.Instant
}

// The terms of a budget.
type terms struct {
	began, deadline localcache.Instant // deadline is 0 if there is none
	softTimeout     time.Duration      // 0 if none applies
	fallsBack       bool               // fail-safe may answer
	mayLoadAgain    bool               // the read has a loader, and could use a hedged load
	noOwnDeadline   bool               // a reader waits, and has no deadline or only that of an enclosing load
}

// deadlineMargin is how long before the caller's deadline fail-safe answers, or a tenth of the time if that is less.
const deadlineMargin = 20 * time.Millisecond

// A patient read first looks for a dead node after deadNodeWait, and then after each deadNodeInterval.
// The wait spares the source if a node only stalls for a moment.
const (
	deadNodeWait     = time.Second
	deadNodeInterval = 500 * time.Millisecond
)

func budgetOf(t terms) (b budget) {
	b.deadline = t.deadline
	var lastMoment, soft localcache.Instant
	if t.deadline != 0 {
		whole := t.deadline.Sub(t.began)
		lastMoment = t.deadline.Add(-min(whole/10, deadlineMargin))
		if t.mayLoadAgain {
			b.half, b.interval = t.began.Add(whole/2), max(whole/20, time.Millisecond)
		}
	}
	b.hedge = b.half
	if t.mayLoadAgain && t.noOwnDeadline {
		b.hedge = earlier(b.half, t.began.Add(deadNodeWait))
	}
	if t.softTimeout > 0 {
		soft = t.began.Add(t.softTimeout)
	}
	if t.fallsBack {
		b.lastMoment, b.fallBack = lastMoment, earlier(soft, lastMoment)
	}
	if b.fallBack != 0 {
		b.check = t.began.Add(b.fallBack.Sub(t.began) / 2)
	}
	return b
}

// next returns the first instant of the budget, or 0.
func (b *budget) next() localcache.Instant { return earlier(cmp.Or(b.check, b.fallBack), b.hedge) }

// pastHalf reports whether the read has a deadline, and has used half its time.
func (b *budget) pastHalf(now localcache.Instant) bool { return b.half != 0 && now >= b.half }

// postponeHedge plans when the read considers a hedged load again.
func (b *budget) postponeHedge(now localcache.Instant) {
	if b.pastHalf(now) {
		b.hedge = now.Add(b.interval)
	} else {
		b.hedge = earlier(b.half, now.Add(deadNodeInterval))
	}
}

// interrupts reports whether the reader may act on a slow fetch that begins now, before that has timed out.
func (b *budget) interrupts(now localcache.Instant, hedgeDelay, timeout time.Duration) bool {
	mayLoad := b.half != 0 && b.half.Sub(now) < timeout && b.deadline.Sub(now) > hedgeDelay
	return b.fallBack != 0 || mayLoad
}

// dropFailSafe removes the instants of fail-safe.
func (b *budget) dropFailSafe() { b.check, b.fallBack, b.lastMoment = 0, 0, 0 }

// earlier is min for instants of which 0 means never.
func earlier(a, b localcache.Instant) localcache.Instant {
	if a == 0 || b == 0 {
		return cmp.Or(a, b)
	}
	return min(a, b)
}

// at returns a channel that receives at an instant, or nil for 0.
func at(instant localcache.Instant) <-chan time.Time {
	if instant == 0 {
		return nil
	}
	return time.After(instant.Sub(localcache.Now()))
}
