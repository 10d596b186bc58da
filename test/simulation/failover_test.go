package simulation

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// losing has node 1 write a:0 while Redis holds it, and Redis lose that write. Node 0 reads the item before the loss,
// just after it, and after the repeat.
func losing(how action, write step, down time.Duration, options ...string) scenario {
	write.after, write.node = 100*ms, 1
	return scenario{options: slices.Concat(options, []string{"TTL 1m", "failover"}), steps: []step{
		{do: getItem},
		{after: 300 * ms, do: how, lasts: 1500 * ms, down: down},
		write,
		{after: 1401*ms + down, do: getItem},
		{after: 8 * time.Second, do: getItem},
	}}
}

func TestLostInvalidationsAreRepeated(t *testing.T) {
	t.Parallel()
	tests := []struct {
		do      action
		down    time.Duration
		options []string
	}{
		{do: invalidate},
		{do: remove, down: 35 * time.Second},
		{do: invalidateKey, options: []string{"LoadMany", "RequireKeyTracking"}},
		{do: forget, options: []string{"FailSafe"}},
		{do: invalidateTag, options: []string{"Tagged"}},
		{do: set, options: []string{"Store and Remove"}},
		{do: invalidate, options: []string{"RequireBus"}},
		{do: invalidate, options: []string{"LoadPerCall"}},
		{do: invalidateTag, options: []string{"LoadPerCall", "Tagged"}},
		{do: set, options: []string{"LoadPerCall", "Store and Remove"}},
	}
	for _, how := range []action{promoteReplica, restartRedis} {
		for _, test := range tests {
			t.Run(fmt.Sprint(how, test), func(t *testing.T) {
				s := losing(how, step{do: test.do}, test.down, test.options...)
				h := run(t, s)
				if violations := check(h); len(violations) > 0 {
					t.Error(finding{s, h, violations[0]})
				}
			})
		}
	}
}

// The primary is cut off from its replica for more than 10 s, and goes on answering.
func TestInvalidationsSurviveAPartition(t *testing.T) {
	t.Parallel()
	s := scenario{options: []string{"TTL 1m", "failover"}, steps: []step{
		{do: getItem},
		{after: 300 * ms, do: promoteReplica, lasts: 15 * time.Second},
		{after: 100 * ms, do: invalidate, node: 1},
		{after: 23 * time.Second, do: getItem},
	}}
	h := run(t, s)
	for _, v := range check(h) {
		t.Error(finding{s, h, v})
	}
}

// The old value comes back for good in these runs, so they also show that Redis has lost the write.
func TestExcludedWritesStayLost(t *testing.T) {
	t.Parallel()
	for name, s := range map[string]scenario{
		"a deletion by prefix":          losing(promoteReplica, step{do: invalidatePrefix}, 0),
		"another program's deletion":    losing(promoteReplica, step{do: writeDirectly}, 0),
		"a value without a stamp":       losing(restartRedis, step{do: writeDirectly}, 0, "NoMarkers"),
		"a tag of a cache without Load": losing(promoteReplica, step{do: invalidateTag}, 0, "GetFunc", "Tagged"),
	} {
		t.Run(name, func(t *testing.T) {
			h := run(t, s)
			for _, v := range check(h) {
				t.Error(finding{s, h, v})
			}
			if reads := h.items[item{}].reads; reads[len(reads)-1].value.Version != initialVersion {
				t.Errorf("the old value is gone\n%s", h.trace())
			}
		})
	}
}
