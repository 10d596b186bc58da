package main

import (
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

func TestPoolRule(t *testing.T) {
	healthy := poolLevel{Hits: 100}
	for name, test := range map[string]struct {
		before, after poolLevel
		want          []check
	}{
		"at the tolerances": {healthy, poolLevel{Hits: 95, Failed: 1}, nil},
		"fewer hits":        {healthy, poolLevel{Hits: 94}, []check{fewerHits}},
		"more failures":     {healthy, poolLevel{Hits: 100, Failed: 2}, []check{moreFailures}},
		"never warm":        {poolLevel{Hits: 89}, poolLevel{Hits: 89}, []check{fewerHits}},
	} {
		levels := &poolLevels{test.before, test.after}
		o := judgePool("Attach", levels, false)
		if got := lists.Map(o.Findings, func(f finding) check { return f.Check }); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
		report := drillReport{drillRequest: drillRequest{Event: "pool-paused"}, outcomes: []*outcome{o}}
		if text, unexpected := describeDrills([]drillReport{report}, nil, false); unexpected != len(test.want) {
			t.Errorf("%s: %d unexpected failures:\n%s", name, unexpected, text)
		}
		if found := judgePool("Attach", levels, true).Findings; len(found) > 0 {
			t.Errorf("%s: an untimed drill finds %v", name, found)
		}
	}
}
