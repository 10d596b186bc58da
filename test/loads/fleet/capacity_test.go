package fleet_test

import (
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/loads/fleet"
	"github.com/go-nearcache/nearcache/test/loads/service"
)

func TestPeakLoadsFollowsTheLimit(t *testing.T) {
	for _, workload := range []service.Workload{service.Single, service.Nested, service.Derived} {
		for limit, want := range map[int]int{0: 3, 1: 1, 2: 2} {
			s := threeReads()
			s.Workload, s.MaxConcurrentLoads = workload, limit
			if got := run(t, s, fleet.Library(nearcache.Options{})).PeakLoads; got != want {
				t.Errorf("%s with the limit %d: %d loads at once, want %d", workload, limit, got, want)
			}
		}
	}
}

func TestPeakLoadsCountsTheOuterCache(t *testing.T) {
	for _, workload := range []service.Workload{service.Nested, service.Derived} {
		s := threeReads()
		s.Workload, s.StoredPercent = workload, 100
		s.Requests = s.Requests[:1]
		result := run(t, s, fleet.Library(nearcache.Options{})).Result(0, 100*ms)
		if result.Queries != 0 || result.PeakLoads != 1 {
			t.Errorf("%s: %d queries and %d loads at once, want 0 and 1", workload, result.Queries, result.PeakLoads)
		}
	}
}
