package main

import (
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

func TestOverloadRule(t *testing.T) {
	for _, test := range []struct {
		name           string
		period         period
		typed, control int // failures among 400 requests
		want           []check
	}{
		{"at the tolerance", duringEvent, 8, 0, nil},
		{"beyond the tolerance", duringEvent, 9, 0, []check{worseThanControl}},
		{"fails like the control", justAfter, 228, 200, nil},
		{"fails more than the control", justAfter, 229, 200, []check{worseThanControl}},
		{"backlog like the control's", justAfter, 23, 3, nil},
		{"longer backlog", justAfter, 24, 3, []check{worseThanControl}},
		{"the control has no backlog", justAfter, 9, 0, []check{worseThanControl}},
		{"late backlog", wellAfter, 12, 3, []check{worseThanControl}},
		{"does not recover", wellAfter, 9, 0, []check{worseThanControl}},
	} {
		c := new(comparison)
		c.Typed[test.period] = periodTally{Requests: 400, Failed: test.typed, Queries: 400}
		c.Control[test.period] = periodTally{Requests: 400, Failed: test.control}
		o := judgeOverload(typedSide, c, false)
		if got := lists.Map(o.Findings, func(f finding) check { return f.Check }); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
		report := drillReport{drillRequest: drillRequest{Event: "dead-shard"}, outcomes: []*outcome{o}}
		if text, unexpected := describeDrills([]drillReport{report}, nil, false); unexpected != len(test.want) {
			t.Errorf("%s: %d unexpected failures:\n%s", test.name, unexpected, text)
		}
		if found := judgeOverload(typedSide, c, true).Findings; len(found) > 0 {
			t.Errorf("%s: an untimed drill finds %v", test.name, found)
		}
	}
}
