package services

import (
	"flag"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

const (
	defaultSeeds = 12
	nodes        = 3
)

var (
	firstSeed = flag.Int("seed", 0, "the first seed")
	seeds     = flag.Int("seeds", defaultSeeds, "the number of seeds")
)

func TestSameAnswers(t *testing.T) {
	postgres := postgrestest.Start(t)
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		framework, features := choose(seed)
		t.Run(fmt.Sprintf("%d-%s", seed, framework.name), func(t *testing.T) {
			t.Logf("%+v", features)
			uncachedDB := openDatabase(t, postgres.URL(), fmt.Sprint("uncached", seed), features)
			cachedDB := openDatabase(t, postgres.URL(), fmt.Sprint("cached", seed), features)
			options := harness.OptionsFor(redistest.Start(t, redistest.Config{}))
			options.MaxStaleness = harness.Bound

			c := clients{http: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 16}}, start: time.Now()}
			defer c.http.CloseIdleConnections()
			c.uncached = framework.serve(t, newService(t, uncachedDB, node{faults: nearcachetest.NewFaults(t), features: features}))
			var fleet []*nearcache.Client
			var services []*service
			for id := range nodes {
				if features.KeyTracking && id > 0 {
					options.Tracking = nearcache.RequireKeyTracking
				}
				faults := nearcachetest.NewFaults(t)
				options.Redis.DialCtxFn = faults.Dial
				client := harness.Open(t, options)
				s := newService(t, cachedDB, node{client, faults, features})
				fleet, services = append(fleet, client), append(services, s)
				c.cached = append(c.cached, framework.serve(t, s))
			}

			h := c.run(seed)
			for _, s := range services {
				harness.Eventually(t, "all handlers have returned", func() bool { return s.running.Load() == 0 })
			}
			report(t, h.judge(harness.Bound))
			report(t, compareRows(uncachedDB.rows(t), cachedDB.rows(t)))
			requireActivity(t, features, h, fleet, services)
		})
	}
}

// report fails the test once for each kind and subject of the faults, with their number and the first of them.
func report(t *testing.T, faults []fault) {
	t.Helper()
	groups := make(map[string][]fault)
	for _, f := range faults {
		name := fmt.Sprintf("%s (%s)", f.kind, f.subject)
		groups[name] = append(groups[name], f)
	}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		t.Errorf("%d × %s, such as %s", len(groups[name]), name, groups[name][0].detail)
	}
}

// requireActivity fails a run that has not exercised what it should judge.
func requireActivity(t *testing.T, f features, h history, fleet []*nearcache.Client, services []*service) {
	t.Helper()
	counts := make(map[string]uint64)
	required := []string{"give-ups"}
	for _, e := range h.cached {
		if e.failure == "" {
			counts["responses"]++
			counts["responses of "+e.endpoint]++
		} else if e.gaveUp() {
			counts["give-ups"]++
		}
	}
	for name := range endpoints {
		required = append(required, "responses of "+name)
	}
	for _, client := range fleet {
		for name, stats := range client.Stats().Caches {
			counts["hits"] += stats.LocalHits
			counts["hits of "+name] += stats.LocalHits
			counts["refreshes"] += stats.Refreshes
			counts["rereads"] += stats.RefreshesInvalidated
			counts["shadows"] += stats.Shadow.Same + stats.Shadow.Different + stats.Shadow.Unresolved
		}
	}
	for name := range fleet[0].Stats().Caches {
		required = append(required, "hits of "+name)
	}
	if f.refreshes() {
		required = append(required, "refreshes")
	}
	if f.Dataloader {
		required = append(required, "shared queries")
		for _, s := range services {
			counts["shared queries"] += s.dataloaders.shared.Load()
		}
	}
	t.Logf("%d responses, %d give-ups, %d hits, %d refreshes, %d rereads, %d shadow comparisons, %d shared queries",
		counts["responses"], counts["give-ups"], counts["hits"], counts["refreshes"], counts["rereads"],
		counts["shadows"], counts["shared queries"])
	for _, name := range required {
		if counts[name] == 0 {
			t.Errorf("the run has no %s, so it shows too little", name)
		}
	}
}

func TestDefaultSeedsHaveEachFeatureOnAndOff(t *testing.T) {
	for field := range reflect.TypeFor[features]().Fields() {
		states := make(map[bool]bool)
		for seed := range defaultSeeds {
			_, f := choose(seed)
			states[reflect.ValueOf(f).FieldByIndex(field.Index).Bool()] = true
		}
		if len(states) != 2 {
			t.Errorf("%s is the same in all default seeds", field.Name)
		}
	}
}

func TestDefaultSeedsPassLoadersInEachWay(t *testing.T) {
	for name, matches := range map[string]func(features) bool{
		"GetFunc beside Load":    func(f features) bool { return f.GetFunc && !f.LoadPerCall && f.Shadow },
		"GetFunc without Load":   func(f features) bool { return f.GetFunc && !f.LoadPerCall && !f.Shadow },
		"RequestScoped and Load": func(f features) bool { return f.RequestScoped && !f.GetFunc && !f.LoadPerCall },

		"LoadPerCall and Tags":        func(f features) bool { return f.LoadPerCall && f.Tags },
		"LoadPerCall and KeyTracking": func(f features) bool { return f.LoadPerCall && f.KeyTracking },
		"LoadPerCall and Transaction": func(f features) bool { return f.LoadPerCall && f.Transaction },

		"LoadPerCall and detached refreshes": func(f features) bool {
			return f.LoadPerCall && f.refreshes() && f.DetachedRefresh
		},
		"LoadPerCall and refreshes inside calls": func(f features) bool {
			return f.LoadPerCall && f.refreshes() && f.RequestScoped
		},
		"LoadPerCall and background refreshes without Tags": func(f features) bool {
			return f.LoadPerCall && f.refreshes() && !f.RequestScoped && !f.Tags
		},
	} {
		found := false
		for seed := range defaultSeeds {
			_, f := choose(seed)
			found = found || matches(f)
		}
		if !found {
			t.Errorf("no default seed has %s", name)
		}
	}
}

// Only such a seed lets the refreshes of several tenants meet in one call of the orders' LoadMany.
// With tags, a mixed batch shows only in some runs.
func TestADefaultSeedRefreshesWithBaggageInTheBackground(t *testing.T) {
	for seed := range defaultSeeds {
		framework, f := choose(seed)
		usesLoadMany := !f.GetFunc && !f.LoadPerCall
		if f.Baggage && framework.standard && f.refreshes() && !f.RequestScoped && !f.Tags && usesLoadMany {
			return
		}
	}
	t.Error("no default seed has baggage, background refreshes without tags, and a context of the standard library")
}
