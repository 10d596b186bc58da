package servers

import (
	"testing"
	"time"
)

func TestFallbackStates(t *testing.T) {
	var (
		none     = sourceFacts{}
		several  = sourceFacts{severalReplicas: true}
		doubted  = sourceFacts{severalReplicas: true, needPrimary: true}
		own      = sourceFacts{hasOwn: true}
		ignored  = sourceFacts{hasOwn: true, ownIgnored: true}
		both     = sourceFacts{hasOwn: true, followed: true}
		followed = sourceFacts{followed: true}
	)
	type step struct {
		after time.Duration
		facts sourceFacts
		want  fallbackState
	}
	for name, steps := range map[string][]step{
		"a replica takes over":     {{0, own, onPrimary}, {0, both, leavingPrimary}, {0, followed, onReplica}},
		"the only replica is lost": {{0, followed, onReplica}, {0, none, connecting}, {0, own, onPrimary}},
		"a doubt skips the wait":   {{0, doubted, connecting}},
		"a doubt ends the wait":    {{0, several, awaitingReplica}, {0, doubted, connecting}},
		"no other replica takes over": {
			{0, several, awaitingReplica}, {fallbackDelay, several, awaitingReplica}, {1, several, connecting},
			{0, several, connecting},
		},
		"each loss has its own wait": {
			{0, several, awaitingReplica}, {0, followed, onReplica},
			{time.Hour, several, awaitingReplica}, {0, own, onPrimary},
			{time.Hour, several, awaitingReplica},
		},
		"an ignored connection is replaced": {
			{0, ignored, onPrimary}, {retryInterval - 1, ignored, onPrimary}, {1, ignored, replacingOwn},
		},
		"a briefly ignored connection stays": {
			{0, ignored, onPrimary}, {0, own, onPrimary}, {time.Hour, ignored, onPrimary},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var f fallback
			now := time.Unix(1, 0)
			for i, s := range steps {
				now = now.Add(s.after)
				if got, _ := f.next(s.facts, now); got != s.want {
					t.Fatalf("step %d: %s, want %s", i, got, s.want)
				}
			}
		})
	}
}

func TestFallbackBacksOffAfterAnAttempt(t *testing.T) {
	var f fallback
	now, facts := time.Unix(1, 0), sourceFacts{needPrimary: true}
	due := now.Add(f.attempted(errDropped, now))
	if state, wait := f.next(facts, due.Add(-1)); state != backingOff || wait != 1 {
		t.Errorf("just before the next attempt: %s for %v", state, wait)
	}
	if state, _ := f.next(facts, due); state != connecting {
		t.Errorf("at the next attempt: %s", state)
	}
}
