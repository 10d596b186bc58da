package readthrough

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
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
	longAgo, lease, result := now.Add(-roundTrip), []byte("lease"), new(miss.Outcome)
	for name, test := range map[string]struct {
		miss.Progress
		want steps
	}{
		"a prompt fetch":           {miss.Progress{State: miss.Fetching, Since: longAgo + 1}, never},
		"a slow fetch":             {miss.Progress{State: miss.Fetching, Since: longAgo}, afterHalf},
		"a slow lease":             {miss.Progress{State: miss.Leasing, Since: longAgo}, afterHalf},
		"a prompt store":           {miss.Progress{State: miss.Storing, Since: now, Result: result}, never},
		"a slow store":             {miss.Progress{State: miss.Storing, Since: longAgo, Result: result}, steps{wait, takeLoaded, takeLoaded, takeLoaded}},
		"a slow store of an error": {miss.Progress{State: miss.Storing, Since: longAgo}, afterHalf},
		"a queue":                  {miss.Progress{State: miss.Queued}, never},
		"a slow load":              {miss.Progress{State: miss.Loading, Keys: keys}, never},
		"a larger batch":           {miss.Progress{State: miss.Loading, Keys: keys + 1}, afterHalf},
		"a live node or a write":   {miss.Progress{State: miss.AwaitingLease, Keys: keys, Lease: lease}, steps{wait, wait, hedgeShort, wait}},
		"a live node's larger one": {miss.Progress{State: miss.AwaitingLease, Keys: keys + 1, Lease: lease}, afterHalf},
		"a dead node":              {miss.Progress{State: miss.AwaitingLease, Dead: true, Lease: lease}, steps{hedge, hedge, hedge, wait}},
		"a write with SourceLag":   {miss.Progress{State: miss.AwaitingLease}, never},
	} {
		for i, reader := range readers {
			reader.now, reader.roundTrip, reader.keys = now, roundTrip, keys
			if got := decideHedge(test.Progress, reader); got != test.want[i] {
				t.Errorf("%s, reader %d: step %d, want %d", name, i, got, test.want[i])
			}
		}
	}
}

// A read that starts over has a schedule that is long overdue. That must not look like a late process.
func TestOverdueActionIsNoLateTimer(t *testing.T) {
	t.Parallel()
	began := localcache.Now()
	w := waitState{schedule: miss.Schedule{Hedge: began.Add(-time.Second)}}
	<-w.nextAction()
	if w.timerDue < began {
		t.Errorf("the timer counts as due %v before it was set", began.Sub(w.timerDue))
	}
}
