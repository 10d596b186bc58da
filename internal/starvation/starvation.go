// Package starvation tells a late process from a late server.
//
// A reply can be late because of the server, or because this process lacks CPU time: it was paused, has used up its
// quota, or has a long queue of goroutines. A second attempt, such as a fetch in place of a fence, helps only in the
// first case. In the second, it takes the CPU time that the first attempt needs, and the overload sustains itself.
//
// So a timeout asks a Detector before it blames the server. The answer depends only on how late the caller runs at that
// moment. A node whose timeouts do not fire never asks. In virtual time no goroutine is late: see Detector.Yield.
package starvation

import (
	"context"
	"log/slog"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/usercode"
)

const (
	// maxWakeLag is how late a timer may wake its goroutine. Busy goroutines delay that by up to 20 ms, however many
	// there are. A longer delay means that the process was stopped.
	maxWakeLag = 25 * time.Millisecond

	// MaxLag is how late a goroutine may be once it has also waited behind the others. That allows for two busy
	// goroutines on its processor.
	MaxLag = 50 * time.Millisecond

	// aftermath is how long starvation may still explain what other parts of the library would warn of.
	aftermath = 10 * time.Second
)

// A Detector finds out whether the process is starved, and tells one client's user. It is safe for concurrent use.
type Detector struct {
	// Yield lets the other goroutines run. A test replaces it with a sleep, which is then the lateness.
	Yield func()

	// The other fields serve only the log.
	logger *slog.Logger
	seen   atomic.Pointer[time.Time] // when Starved last returned true
	warned atomic.Bool
}

// New returns a detector that warns through a logger.
func New(logger *slog.Logger) *Detector { return &Detector{Yield: runtime.Gosched, logger: logger} }

// Starved reports whether the caller runs much later than due. That is when its timer was set to fire, or the present
// if it has none. Starved may wait behind all other goroutines, so do not call it under a lock or for each key.
func (d *Detector) Starved(due time.Time) bool {
	starved := time.Since(due) > maxWakeLag
	if !starved {
		d.Yield()
		starved = time.Since(due) > MaxLag
	}
	if starved {
		now := time.Now()
		d.seen.Store(&now)
	}
	return starved
}

// Recent reports whether Starved has lately returned true. Use it only to choose a log message.
func (d *Detector) Recent() bool {
	seen := d.seen.Load()
	return seen != nil && time.Since(*seen) < aftermath
}

// Warn logs once that the process lacks CPU time.
func (d *Detector) Warn() {
	if d.warned.CompareAndSwap(false, true) {
		d.logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
			"nearcache: this process lacks CPU time, so reads are late: "+
				"raise its CPU limit, or limit its concurrent requests")
	}
}
