package service

import (
	"testing"
	"time"
)

func TestAdvice(t *testing.T) {
	fast := Source{Load: 10 * ms, Limit: NodePool, Capacity: 20}
	slow := Source{Load: 2 * time.Second, Limit: NodePool, Capacity: 20}
	for _, test := range []struct {
		name    string
		service Service
		want    LoadLimits
	}{
		{"timely loads", Service{Source: fast}, LoadLimits{}},
		{"an event is not foreseen", Service{Source: fast, Event: Event{Kind: SlowSource, Factor: 200}}, LoadLimits{}},
		{"slow loads on a pool", Service{Source: slow}, LoadLimits{MaxOrphanedLoads: 10}},
		{"slow loads without a pool", Service{Source: Source{Load: slow.Load}}, LoadLimits{MaxOrphanedLoads: unlimitedOrphans}},
		{"refreshes on a pool", Service{Source: fast, RefreshAhead: 0.5}, LoadLimits{MaxConcurrentLoads: 15}},
		{"only refreshes load", Service{Source: slow, RefreshAhead: 0.5, StoredPercent: 100}, LoadLimits{MaxConcurrentLoads: 15}},
	} {
		test.service.Requests = []Request{{Kind: Get, Keys: []int{0}, Deadline: time.Second}, {Kind: Get, Keys: []int{0}}}
		if got := test.service.advice(); got != test.want {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}

func TestWithDefaultLimits(t *testing.T) {
	s := Service{MaxConcurrentLoads: 8, Advised: LoadLimits{MaxOrphanedLoads: 4, MaxConcurrentLoads: 6}}.WithDefaultLimits()
	if s.MaxConcurrentLoads != 0 || s.Advised != (LoadLimits{}) {
		t.Errorf("a limit is left:\n%v", s)
	}
}
