package readthrough

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

func TestNextStep(t *testing.T) {
	t.Parallel()
	plans := [...]stepInput{
		{loading: forAllReaders, loads: true, waits: true},       // Get
		{loading: forAllReaders, waits: true, trustsRedis: true}, // Get without a loader
		{loading: forCaller, loads: true},                        // Get with NoStore
		{loading: forRefresh, loads: true},
		{loading: forWriter, loads: true, waits: true},
		{loading: forAllReaders, waits: true}, // Get with LoadPerCall
	}
	const unshared, wait, lease = loadWithoutLease, waitForLease, takeLease
	const notApplicable step = 255
	for name, test := range map[string]struct {
		stepInput
		want [len(plans)]step
	}{
		"a value":              {stepInput{reply: l2.Held, usable: true}, [...]step{finish, finish, finish, finish, finish, finish}},
		"a useless value":      {stepInput{reply: l2.Held}, [...]step{lease, finish, unshared, lease, lease, finish}},
		"a not-found result":   {stepInput{reply: l2.Negative}, [...]step{finish, finish, finish, finish, finish, finish}},
		"another type":         {stepInput{reply: l2.Refused}, [...]step{finish, finish, finish, finish, finish, finish}},
		"nothing":              {stepInput{reply: l2.Missing}, [...]step{lease, finish, unshared, finish, lease, finish}},
		"no Redis":             {stepInput{reply: l2.NoRedis}, [...]step{unshared, finish, unshared, finish, notApplicable, finish}},
		"an outage":            {stepInput{reply: l2.Unavailable}, [...]step{unshared, finish, unshared, finish, finish, finish}},
		"the leader's timeout": {stepInput{reply: l2.Unavailable, cutOff: true}, [...]step{fetchAgain, fetchAgain, finish, finish, finish, fetchAgain}},
		"Close":                {stepInput{reply: l2.Unavailable, cutOff: true, closed: true}, [...]step{finish, finish, finish, finish, finish, finish}},
		"a first lease":        {stepInput{reply: l2.Leased, mayWait: true}, [...]step{wait, wait, unshared, finish, wait, wait}},
		"one lease too many":   {stepInput{reply: l2.Leased}, [...]step{unshared, wait, unshared, finish, lease, finish}},
		"a write":              {stepInput{reply: l2.Leased, mustWait: true}, [...]step{wait, wait, unshared, finish, wait, wait}},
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
