package pending

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// Each case queues one key at time 0, and Redis answers with its error until a later time.
func TestRetryLoop(t *testing.T) {
	errDown, errDenied := errors.New("down"), errors.New("denied")
	const recovery = time.Minute
	for name, c := range map[string]struct {
		entry     Entry
		err       error
		wakes     bool          // the node notices the recovery
		deletions int           // that Redis executes
		within    time.Duration // from time 0 until the queue is empty
	}{
		"a healthy Redis": {deletions: 1},
		"a failed write":  {entry: Entry{Twice: true}, deletions: 2, within: 2 * firstPause},
		"an outage":       {err: errDown, deletions: 1, within: recovery + 2*lastPause},
		"a reconnect":     {err: errDown, wakes: true, deletions: 1, within: recovery},
		"an ACL error":    {err: errDenied, deletions: 1, within: recovery + 2*blockedPause},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			q, began := newQueue(), time.Now()
			var passes, deletions int
			q.config.Logger = slog.New(slog.DiscardHandler)
			q.config.PrefixOf = func(string) string { return "" }
			q.config.RemoveMarkers = func(context.Context, []Removal) {}
			q.config.Deliver = func(_ context.Context, pass Pass) (progress bool, blocked, failure error) {
				passes++
				if time.Since(began) < recovery {
					failure = c.err
				}
				for _, d := range slices.Concat(slices.Collect(pass.Keys)...) {
					switch {
					case failure == nil:
						deletions++
						progress = true
						q.Complete(d, false)
					case errors.Is(failure, errDenied):
						pass.Deny(d.Name)
						blocked = failure
					}
				}
				return progress, blocked, failure
			}
			if c.wakes {
				time.AfterFunc(recovery, q.Wake)
			}

			q.Enqueue(c.entry, "k")
			err := q.Wait(t.Context(), nil)
			if took := time.Since(began); err != nil || deletions != c.deletions || took > c.within {
				t.Errorf("%s: %d deletions after %v, %v; want %d within %v", name, deletions, took, err, c.deletions, c.within)
			}
			if limit := 3 * int(recovery/lastPause); passes > limit {
				t.Errorf("%s: %d passes, want at most %d", name, passes, limit)
			}
		})
	}
}
