package main

import (
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

func TestRulesOfALateName(t *testing.T) {
	failReads := func(failed, atReplica int) func(o, _ *outcome) {
		return func(o, _ *outcome) { o.tallies[readCall] = callTally{failed: failed, atReplica: atReplica} }
	}
	wait := func(kind callKind, plainFailures int) func(o, plain *outcome) {
		return func(o, plain *outcome) {
			o.tallies[kind].slowest = 5 * time.Second
			plain.tallies[kind].failed = plainFailures
		}
	}
	for _, test := range []struct {
		name, event string
		change      func(o, plain *outcome)
		want        []check
	}{
		{"errors name the replica", "name-late", failReads(2, 2), nil},
		{"another error", "name-late", failReads(2, 1), []check{failedCall}},
		{"errors after a prompt move", "name-failover", failReads(2, 2), []check{failedCall}},
		{"a write waits where plain writes fail", "name-late", wait(writeCall, 1), nil},
		{"a write waits needlessly", "name-late", wait(writeCall, 0), []check{lateCall}},
		{"a write waits after a prompt move", "name-failover", wait(writeCall, 1), []check{lateCall}},
		{"a read waits", "name-late", wait(readCall, 1), []check{lateCall}},
		{"a dial per read", "name-late", func(o, _ *outcome) { o.atReplica.dials = replicaReadCount }, []check{dialStorm}},
		{"a slow failure", "name-late", func(o, _ *outcome) { o.atReplica.slow = 1 }, []check{slowFailure}},
	} {
		all := soundOutcomes()
		o := of(all, "NewRueidis", steady)[0]
		test.change(o, of(all, plainRueidis, steady)[0])
		judgeDrill(all, eventNamed(test.event), false)
		if got := lists.Map(o.Findings, func(f finding) check { return f.Check }); !slices.Equal(got, test.want) {
			t.Errorf("%s: found %q, want %q", test.name, got, test.want)
		}
	}
}
