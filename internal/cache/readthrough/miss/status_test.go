package miss

import (
	"testing"
)

func TestAReaderSeesTheLoadThatItsFlightAwaits(t *testing.T) {
	t.Parallel()
	var owner, waiting Status
	owner.Set(Progress{State: Storing, Result: new(Outcome)})
	for _, recentEnough := range []bool{false, true} {
		waiting.Set(Progress{State: AwaitingLoad, Owner: &owner, RecentEnough: recentEnough})
		if p := waiting.Effective(); p.State != Storing || (p.Result != nil) != recentEnough {
			t.Errorf("RecentEnough is %t: the reader sees %+v", recentEnough, p)
		}
	}
}

func TestAHedgedResultIsCachedOnlyBehindALease(t *testing.T) {
	t.Parallel()
	var leased, unleased Status
	leased.Set(Progress{State: Loading, Marker: "lease"})
	unleased.Set(Progress{State: Loading})
	for name, test := range map[string]struct {
		progress Progress
		cachedBy ReadID
	}{
		"another node's lease":   {Progress{State: AwaitingLease}, 7},
		"this node's lease":      {Progress{State: AwaitingLoad, Owner: &leased}, 7},
		"a load without a lease": {Progress{State: AwaitingLoad, Owner: &unleased}, 0},
		"a fetch":                {Progress{State: Fetching}, 0},
	} {
		var s Status
		s.Set(test.progress)
		cached := s.CacheWhileAtLease(7, func() bool { return true })
		if cached != (test.cachedBy != 0) || s.HedgeCachedBy() != test.cachedBy {
			t.Errorf("%s: cached is %t, by %d", name, cached, s.HedgeCachedBy())
		}
	}
}
