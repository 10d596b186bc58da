package readthrough

import (
	"cmp"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// A schedule says when a read turns to fail-safe, and when to a hedged load. An instant of 0 means never.
type schedule struct {
	// check is halfway to fallBack. The read then stops waiting for a fence, and asks Redis whether the items of its
	// last good values were deleted. So fail-safe is ready to answer at fallBack.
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

// scheduleInput is what scheduleOf computes a read's schedule from.
type scheduleInput struct {
	began, deadline localcache.Instant // deadline is 0 if there is none
	softTimeout     time.Duration      // 0 if none applies
	fallsBack       bool               // fail-safe may answer
	mayHedge        bool               // the read expects a load, and may act when that is delayed
	hasReader       bool               // a user or a loader waits for the read
}

// deadlineMargin is how long before the caller's deadline fail-safe answers. The margin is a tenth of the read's time
// if that is less.
const deadlineMargin = 20 * time.Millisecond

// Until half its time is used, a read checks whether the node with the lease is dead: first after deadNodeWait, and
// then after each deadNodeInterval. The first wait saves the database a hedged load if that node only stalls briefly.
const (
	deadNodeWait     = time.Second
	deadNodeInterval = 500 * time.Millisecond
)

func scheduleOf(in scheduleInput) (s schedule) {
	s.deadline = in.deadline
	var lastMoment, soft localcache.Instant
	if in.deadline != 0 {
		whole := in.deadline.Sub(in.began)
		lastMoment = in.deadline.Add(-min(whole/10, deadlineMargin))
		if in.mayHedge {
			s.half, s.interval = in.began.Add(whole/2), max(whole/20, time.Millisecond)
		}
	}
	s.hedge = s.half
	if in.mayHedge && in.hasReader {
		s.hedge = earlier(s.half, in.began.Add(deadNodeWait))
	}
	if in.softTimeout > 0 {
		soft = in.began.Add(in.softTimeout)
	}
	if in.fallsBack {
		s.lastMoment, s.fallBack = lastMoment, earlier(soft, lastMoment)
	}
	if s.fallBack != 0 {
		s.check = in.began.Add(s.fallBack.Sub(in.began) / 2)
	}
	return s
}

// due returns when the read's next timed action is due, or 0 for never.
func (s *schedule) due() localcache.Instant { return earlier(cmp.Or(s.check, s.fallBack), s.hedge) }

// pastHalf reports whether the read has a deadline, and has used half its time.
func (s *schedule) pastHalf(now localcache.Instant) bool { return s.half != 0 && now >= s.half }

// postponeHedge schedules when the read next considers a hedged load.
func (s *schedule) postponeHedge(now localcache.Instant) {
	if s.pastHalf(now) {
		s.hedge = now.Add(s.interval)
	} else {
		s.hedge = earlier(s.half, now.Add(deadNodeInterval))
	}
}

// interrupts reports whether the reader may need fail-safe or a hedged load before a fetch that begins now times out.
// Such a fetch must not block the reader's goroutine.
func (s *schedule) interrupts(now localcache.Instant, hedgeDelay, timeout time.Duration) bool {
	mayLoad := s.half != 0 && s.half.Sub(now) < timeout && s.deadline.Sub(now) > hedgeDelay
	return s.fallBack != 0 || mayLoad
}

// dropFailSafe removes fail-safe's actions from the schedule.
func (s *schedule) dropFailSafe() { s.check, s.fallBack, s.lastMoment = 0, 0, 0 }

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
