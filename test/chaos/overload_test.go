package main

import (
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/internal/lists"
)

func TestOverloadRule(t *testing.T) {
	for _, test := range []struct {
		name, event    string
		period         period
		typed, control int // failures among 400 requests
		want           []check
	}{
		{"at the tolerance", "dead-shard", duringEvent, 8, 0, nil},
		{"beyond the tolerance", "dead-shard", duringEvent, 9, 0, []check{worseThanControl}},
		{"fails like the control", "dead-shard", justAfter, 228, 200, nil},
		{"fails more than the control", "dead-shard", justAfter, 229, 200, []check{worseThanControl}},
		{"backlog like the control's", "dead-shard", justAfter, 23, 3, nil},
		{"longer backlog", "dead-shard", justAfter, 24, 3, []check{worseThanControl}},
		{"the control has no backlog", "dead-shard", justAfter, 9, 0, []check{worseThanControl}},
		{"late backlog", "dead-shard", wellAfter, 12, 3, []check{worseThanControl}},
		{"does not recover", "dead-shard", wellAfter, 9, 0, []check{worseThanControl}},
		{"figure at its limit", "slow-source", wellAfter, 8, 8, nil},
		{"the control excuses no figure", "slow-source", wellAfter, 9, 9, []check{missedFigure}},
		{"no held item fails", "late-pushes", duringEvent, 0, 0, nil},
		{"one held item fails", "late-pushes", duringEvent, 1, 0, []check{missedFigure}},
		{"queries are only reported", "slow-command", duringEvent, 0, 0, nil},
	} {
		c, f := new(comparison), eventNamed(test.event).overload.figure
		c.Typed[test.period] = periodTally{Requests: 400, Failed: test.typed, Queries: 400}
		c.Control[test.period] = periodTally{Requests: 400, Failed: test.control}
		o := judgeOverload(typedSide, c, f, false)
		if got := lists.Map(o.Findings, func(f finding) check { return f.Check }); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
		report := drillReport{drillRequest: drillRequest{Event: test.event}, outcomes: []*outcome{o}}
		if text, unexpected := describeDrills([]drillReport{report}, nil, false); unexpected != len(test.want) {
			t.Errorf("%s: %d unexpected failures:\n%s", test.name, unexpected, text)
		}
		if found := judgeOverload(typedSide, c, f, true).Findings; len(found) > 0 {
			t.Errorf("%s: an untimed drill finds %v", test.name, found)
		}
	}
}
