package miss

import (
	"cmp"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// A Schedule says when a read turns to fail-safe, and when to a hedged load. An instant of 0 means never.
type Schedule struct {
	// Check is halfway to FallBack. The read then stops waiting for a fence, and asks Redis whether the items of its
	// last good values were deleted. So fail-safe is ready to answer at FallBack.
	Check localcache.Instant

	// FallBack is when fail-safe answers although the flights still run.
	FallBack localcache.Instant

	// LastMoment is the latest FallBack that still meets the caller's deadline.
	LastMoment localcache.Instant

	// Hedge is when the read next considers a hedged load: see readthrough/hedge.go.
	Hedge localcache.Instant

	// Half is when the read has used half its time. From then on, it considers a hedged load after each interval.
	Half     localcache.Instant
	interval time.Duration

	Deadline localcache.Instant
}

// ScheduleInput is what ScheduleOf computes a read's schedule from.
type ScheduleInput struct {
	Began, Deadline localcache.Instant // deadline is 0 if there is none
	SoftTimeout     time.Duration      // 0 if none applies
	FallsBack       bool               // fail-safe may answer
	MayHedge        bool               // the read expects a load, and may act when that is delayed
	HasReader       bool               // a user or a loader waits for the read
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

// ScheduleOf computes a read's schedule.
func ScheduleOf(in ScheduleInput) (s Schedule) {
	s.Deadline = in.Deadline
	var lastMoment, soft localcache.Instant
	if in.Deadline != 0 {
		whole := in.Deadline.Sub(in.Began)
		lastMoment = in.Deadline.Add(-min(whole/10, deadlineMargin))
		if in.MayHedge {
			s.Half, s.interval = in.Began.Add(whole/2), max(whole/20, time.Millisecond)
		}
	}
	s.Hedge = s.Half
	if in.MayHedge && in.HasReader {
		s.Hedge = Earlier(s.Half, in.Began.Add(deadNodeWait))
	}
	if in.SoftTimeout > 0 {
		soft = in.Began.Add(in.SoftTimeout)
	}
	if in.FallsBack {
		s.LastMoment, s.FallBack = lastMoment, Earlier(soft, lastMoment)
	}
	if s.FallBack != 0 {
		s.Check = in.Began.Add(s.FallBack.Sub(in.Began) / 2)
	}
	return s
}

// Due returns when the read's next timed action is due, or 0 for never.
func (s *Schedule) Due() localcache.Instant { return Earlier(cmp.Or(s.Check, s.FallBack), s.Hedge) }

// PastHalf reports whether the read has a deadline, and has used half its time.
func (s *Schedule) PastHalf(now localcache.Instant) bool { return s.Half != 0 && now >= s.Half }

// PostponeHedge schedules when the read next considers a hedged load.
func (s *Schedule) PostponeHedge(now localcache.Instant) {
	if s.PastHalf(now) {
		s.Hedge = now.Add(s.interval)
	} else {
		s.Hedge = Earlier(s.Half, now.Add(deadNodeInterval))
	}
}

// Interrupts reports whether the reader may need fail-safe or a hedged load before a fetch that begins now times out.
// Such a fetch must not block the reader's goroutine.
func (s *Schedule) Interrupts(now localcache.Instant, hedgeDelay, timeout time.Duration) bool {
	mayLoad := s.Half != 0 && s.Half.Sub(now) < timeout && s.Deadline.Sub(now) > hedgeDelay
	return s.FallBack != 0 || mayLoad
}

// DropFailSafe removes fail-safe's actions from the schedule.
func (s *Schedule) DropFailSafe() { s.Check, s.FallBack, s.LastMoment = 0, 0, 0 }

// Earlier is min for instants of which 0 means never.
func Earlier(a, b localcache.Instant) localcache.Instant {
	if a == 0 || b == 0 {
		return cmp.Or(a, b)
	}
	return min(a, b)
}

// TimerAt returns a channel that receives at an instant, or nil for 0.
func TimerAt(instant localcache.Instant) <-chan time.Time {
	if instant == 0 {
		return nil
	}
	return time.After(instant.Sub(localcache.Now()))
}
