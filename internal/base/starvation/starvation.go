// Package starvation tells a late process from a late server.
//
// A reply can be late because of the server, or because this process lacks CPU time: it was paused, has used up its
// quota, or has a long queue of goroutines. A second attempt, such as a fetch in place of a fence, helps only in the
// first case. In the second, it takes the CPU time that the first attempt needs, and the overload sustains itself.
//
// So a timeout asks a Detector before it blames the server. The answer of Starved depends only on how late the caller
// runs at that moment. In virtual time no goroutine is late: see Detector.Yield.
//
// A process that is always busy notices real trouble later. With four busy goroutines on each processor, it reaches a
// new primary up to 2 s later, and needs eight slow heartbeats to stop waiting for late invalidations. A Fresh read
// takes about half as long again. While Redis is silent, FailSafe does not answer there.
package starvation

import (
	"log/slog"
	"runtime"
	"time"
)

const (
	// maxWakeLag is how late a timer may wake its goroutine. Busy goroutines delay that by up to 20 ms, however many
	// there are. A longer delay means that the process was stopped.
	maxWakeLag = 25 * time.Millisecond

	// MaxLag is how late a goroutine may be once it has also waited behind the others. That allows for two busy
	// goroutines on its processor.
	MaxLag = 50 * time.Millisecond
)

// A Detector finds out whether the process is starved, and tells one client's user. It is safe for concurrent use.
type Detector struct {
	// Yield lets the other goroutines run. A test replaces it with a sleep, which is then the lateness.
	Yield func()

	episodeLog
}

// New returns a detector that warns through a logger.
func New(logger *slog.Logger) *Detector {
	return &Detector{Yield: runtime.Gosched, episodeLog: episodeLog{logger: logger}}
}

// Starved reports whether the caller runs much later than due. That is when its timer was set to fire, or the present
// if it has none. Starved may wait behind all other goroutines, so do not call it under a lock or for each key.
func (d *Detector) Starved(due time.Time) bool {
	if d.WokeLate(due) {
		return true
	}
	d.Yield()
	starved := time.Since(due) > MaxLag
	if starved {
		d.noteLate()
	}
	return starved
}

// minTurn is a wait for a processor that Lags always allows.
const minTurn = 5 * time.Millisecond

// Lags reports whether a goroutine now waits longer than turn for a processor, or one was found late a moment ago. It
// is stricter than Starved, for a caller that would give a wrong answer if it blamed the server by mistake. It needs
// the memory, because a process under a CPU limit is on time for a part of each period.
func (d *Detector) Lags(turn time.Duration) bool {
	if d.within(2 * quotaPeriod) {
		return true
	}
	began := time.Now()
	d.Yield()
	d.Yield() // now and then, the scheduler lets a goroutine skip the queue
	return time.Since(began) > 2*max(turn, minTurn)
}

// WokeLate is the part of Starved that does not wait: it reports whether the caller's timer has fired much too late.
func (d *Detector) WokeLate(due time.Time) bool {
	late := time.Since(due) > maxWakeLag
	if late {
		d.noteLate()
	}
	return late
}
