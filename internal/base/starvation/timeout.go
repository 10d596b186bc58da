package starvation

import (
	"context"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A turn is a short sleep, in which the runtime polls the network, and then a wait behind the other goroutines. A round
// trip takes a few turns, and a fence up to three round trips.
const (
	turnSleep = 10 * time.Millisecond

	// maxLateTurns ends a wait, because a process that is always busy must notice a dead server too.
	maxLateTurns = 20

	quotaPeriod = 100 * time.Millisecond // of a CPU limit in Kubernetes and Docker
)

// A Timeout limits a wait whose end blames a server. It expires late if the process is starved.
type Timeout struct {
	after time.Duration
	calm  time.Duration // how long all turns before the end must have been on time
	cause error

	// Restart, if set, is asked at the end. If it returns true, the timeout begins again.
	Restart func() bool
}

// ForRead returns the timeout of a reader that has another way to its answer. One turn on time ends it.
func ForRead(after time.Duration) Timeout {
	return Timeout{after: after, cause: context.DeadlineExceeded}
}

// ForHeartbeat returns a timeout whose end costs the node its L1. So it needs a whole period of a CPU limit without a
// late turn. One turn would prove little: a process sends its heartbeat while it runs, and runs again a second later.
func ForHeartbeat(after time.Duration, cause error) Timeout {
	return Timeout{after: after, calm: min(quotaPeriod, after/2), cause: cause}
}

// WithTimeout returns a context that ends with a Timeout. It has no Deadline of its own, so only its cause reports the
// timeout: see background.Cause.
func (d *Detector) WithTimeout(parent context.Context, t Timeout) (context.Context, context.CancelFunc) {
	between, release := context.WithCancel(parent) // the timer must not touch parent: see background.WithDeadline
	ctx, cancel := background.WithCancelCause(between)
	due := time.Now().Add(t.after)
	timer := time.AfterFunc(t.after-t.calm, func() {
		err := d.outwait(ctx, t, due)
		for t.Restart != nil && ctx.Err() == nil && t.Restart() {
			err = d.outwait(ctx, t, time.Now().Add(t.after))
		}
		cancel(err)
	})
	return ctx, func() {
		timer.Stop()
		release()
	}
}

// outwait takes turns from t.calm before due on. Each late turn postpones the end. It returns the timeout's error.
func (d *Detector) outwait(ctx context.Context, t Timeout, due time.Time) error {
	turn := due.Add(-t.calm)
	for lateTurns := 0; lateTurns < maxLateTurns; {
		if background.Pause(ctx, time.Until(turn)) != nil {
			return t.cause
		}
		starved, now := d.Starved(turn), time.Now()
		switch {
		case starved:
			lateTurns++
			due = now.Add(max(t.calm, turnSleep))
		case !now.Before(due):
			return t.cause
		}
		turn = now.Add(min(turnSleep, due.Sub(now)))
	}
	return fmt.Errorf("%w, while this process lacked CPU time", t.cause)
}
