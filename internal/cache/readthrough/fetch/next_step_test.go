package fetch

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

func TestNextStep(t *testing.T) {
	t.Parallel()
	plans := [...]stepInput{
		{loading: miss.ForAllReaders, loads: true, waits: true},       // Get
		{loading: miss.ForAllReaders, waits: true, trustsRedis: true}, // Get without a loader
		{loading: miss.ForCaller, loads: true},                        // Get with NoStore
		{loading: miss.ForRefresh, loads: true},
		{loading: miss.ForWriter, loads: true, waits: true},
		{loading: miss.ForAllReaders, waits: true}, // Get with LoadPerCall
	}
	const unshared, wait, lease = LoadWithoutLease, WaitForLease, TakeLease
	const notApplicable Step = 255
	for name, test := range map[string]struct {
		stepInput
		want [len(plans)]Step
	}{
		"a value":              {stepInput{reply: l2.Held, usable: true}, [...]Step{Finish, Finish, Finish, Finish, Finish, Finish}},
		"a useless value":      {stepInput{reply: l2.Held}, [...]Step{lease, Finish, unshared, lease, lease, Finish}},
		"a not-found result":   {stepInput{reply: l2.Negative}, [...]Step{Finish, Finish, Finish, Finish, Finish, Finish}},
		"another type":         {stepInput{reply: l2.Refused}, [...]Step{Finish, Finish, Finish, Finish, Finish, Finish}},
		"nothing":              {stepInput{reply: l2.Missing}, [...]Step{lease, Finish, unshared, Finish, lease, Finish}},
		"no Redis":             {stepInput{reply: l2.NoRedis}, [...]Step{unshared, Finish, unshared, Finish, notApplicable, Finish}},
		"an outage":            {stepInput{reply: l2.Unavailable}, [...]Step{unshared, Finish, unshared, Finish, Finish, Finish}},
		"the leader's timeout": {stepInput{reply: l2.Unavailable, cutOff: true}, [...]Step{FetchAgain, FetchAgain, Finish, Finish, Finish, FetchAgain}},
		"Close":                {stepInput{reply: l2.Unavailable, cutOff: true, closed: true}, [...]Step{Finish, Finish, Finish, Finish, Finish, Finish}},
		"a first lease":        {stepInput{reply: l2.Leased, mayWait: true}, [...]Step{wait, wait, unshared, Finish, wait, wait}},
		"one lease too many":   {stepInput{reply: l2.Leased}, [...]Step{unshared, wait, unshared, Finish, lease, Finish}},
		"a write":              {stepInput{reply: l2.Leased, mustWait: true}, [...]Step{wait, wait, unshared, Finish, wait, wait}},
	} {
		for i, plan := range plans {
			f := test.stepInput
			f.loading, f.loads, f.waits, f.trustsRedis = plan.loading, plan.loads, plan.waits, plan.trustsRedis
			if got, want := nextStep(f), test.want[i]; want != notApplicable && got != want {
				t.Errorf("%s, plan %d: step %d, want %d", name, i, got, want)
			}
		}
	}
}
