package readthrough

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

func TestDecideHedge(t *testing.T) {
	t.Parallel()
	const now, roundTrip, keys = localcache.Instant(time.Hour), 100 * time.Millisecond, 10
	readers := [...]hedgeInput{
		{},
		{pastHalf: true},
		{pastHalf: true, mayHedgeShort: true},
		{pastHalf: true, mayHedgeShort: true, hedged: true},
	}
	type steps = [len(readers)]hedgeStep
	const wait = keepWaiting
	var (
		never     = steps{wait, wait, wait, wait}
		afterHalf = steps{wait, hedge, hedge, wait}
	)
	longAgo, lease, result := now.Add(-roundTrip), []byte("lease"), new(outcome)
	for name, test := range map[string]struct {
		progress
		want steps
	}{
		"a prompt fetch":           {progress{state: fetching, since: longAgo + 1}, never},
		"a slow fetch":             {progress{state: fetching, since: longAgo}, afterHalf},
		"a slow lease":             {progress{state: leasing, since: longAgo}, afterHalf},
		"a prompt store":           {progress{state: storing, since: now, result: result}, never},
		"a slow store":             {progress{state: storing, since: longAgo, result: result}, steps{wait, takeLoaded, takeLoaded, takeLoaded}},
		"a slow store of an error": {progress{state: storing, since: longAgo}, afterHalf},
		"a queue":                  {progress{state: queued}, never},
		"a slow load":              {progress{state: loading, keys: keys}, never},
		"a larger batch":           {progress{state: loading, keys: keys + 1}, afterHalf},
		"a live node or a write":   {progress{state: awaitingLease, keys: keys, lease: lease}, steps{wait, wait, hedgeShort, wait}},
		"a live node's larger one": {progress{state: awaitingLease, keys: keys + 1, lease: lease}, afterHalf},
		"a dead node":              {progress{state: awaitingLease, dead: true, lease: lease}, steps{hedge, hedge, hedge, wait}},
		"a write with SourceLag":   {progress{state: awaitingLease}, never},
	} {
		for i, reader := range readers {
			reader.now, reader.roundTrip, reader.keys = now, roundTrip, keys
			if got := decideHedge(test.progress, reader); got != test.want[i] {
				t.Errorf("%s, reader %d: step %d, want %d", name, i, got, test.want[i])
			}
		}
	}
}

// A read that starts over has a schedule that is long overdue. That must not look like a late process.
func TestOverdueActionIsNoLateTimer(t *testing.T) {
	t.Parallel()
	began := localcache.Now()
	w := waitState{schedule: schedule{hedge: began.Add(-time.Second)}}
	<-w.nextAction()
	if w.timerDue < began {
		t.Errorf("the timer counts as due %v before it was set", began.Sub(w.timerDue))
	}
}
