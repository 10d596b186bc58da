package main

import (
	"encoding/json"
	"math"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

func wantAbout(t *testing.T, what string, got, want, tolerance float64) {
	t.Helper()
	if math.Abs(got-want) > tolerance*want {
		t.Errorf("%s = %.5g, want %.5g ± %g %%", what, got, want, 100*tolerance)
	}
}

func countOf(ids []string, matches func(string) bool) float64 {
	return float64(len(lists.Filter(ids, matches)))
}

// The expected values are literals, so that a changed constant fails the test.
func TestTheTailHasItsDocumentedParameters(t *testing.T) {
	const seconds = 40
	isHottest := func(id string) bool { return id == tailID(0) }
	for name, want := range map[string]struct {
		draws, calls int
		writes       float64
	}{
		"ten reads, 0.2 % writes":               {10, 10, 0.002},
		"ten reads, 1 % writes":                 {10, 10, 0.01},
		"one batch, 0.2 % writes":               {24, 1, 0.002},
		"one batch, 1 % writes":                 {24, 1, 0.01},
		"one batch, 1 % writes, values of 2 KB": {24, 1, 0.01},
	} {
		t.Run(name, func(t *testing.T) {
			i := slices.IndexFunc(tailScenarios, func(s tailScenario) bool { return s.String() == name })
			if i < 0 {
				t.Fatal("the scenario is missing")
			}
			plan := tailScenarios[i].plan(1, seconds*time.Second)
			var read, written []string
			for _, r := range plan {
				if len(r.reads) != want.calls {
					t.Fatalf("a request makes %d calls, want %d", len(r.reads), want.calls)
				}
				if batch := r.reads[0].batch; len(lists.Set(batch)) != len(batch) {
					t.Fatalf("the batch %v has duplicates", batch)
				}
				read = append(read, r.ids()...)
				if r.write != nil {
					written = append(written, r.write.id)
				}
			}
			draws, writes := float64(len(plan)*want.draws), float64(len(written))
			wantAbout(t, "operations a second", (draws+writes)/seconds, 5290, 0.001)
			wantAbout(t, "share of writes", writes/(draws+writes), want.writes, 0.01)
			wantAbout(t, "share of first reads", countOf(read, isFirstRead)/draws, 0.0074, 0.005)

			// Zipf 1.37 on 7 million keys gives 30.3 % to the hottest key, and 2.47 % to those beyond 10,000.
			wantAbout(t, "share of cold reads", countOf(read, isCold)/draws, 0.0247, 0.04)
			wantAbout(t, "the hottest key's share of the writes", countOf(written, isHottest)/writes, 0.303, 0.2)
		})
	}
}

func TestATailUserHasItsDocumentedSize(t *testing.T) {
	for values, want := range map[tailValues]int{publishedValues: 699, largeValues: 2048} {
		newUser, err := values.userMaker()
		if err != nil {
			t.Fatal(err)
		}
		user := newUser(tailID(7))
		data, err := json.Marshal(user)
		if err != nil || len(data) != want {
			t.Errorf("a user has %d bytes and the error %v, want %d and none", len(data), err, want)
		}
		if len(user.Name) > 200 { // a long string decodes much faster than fields do
			t.Errorf("the name has %d of the %d bytes, want at most 200", len(user.Name), want)
		}
	}
}

func TestASeedGivesOneTailPlan(t *testing.T) {
	s := tailScenarios[0]
	if !reflect.DeepEqual(s.plan(1, tailPeriod), s.plan(1, tailPeriod)) {
		t.Error("one seed has given two plans")
	}
}

func TestOnlyFirstReadsAreNewToRedis(t *testing.T) {
	for _, s := range tailScenarios {
		known := lists.Set(s.coldIDs(2))
		for seed, period := range []time.Duration{briefPeriod, tailPeriod, tailPeriod} {
			for _, r := range s.plan(uint64(seed), period) {
				for _, id := range r.ids() {
					if isCold(id) && !known[id] {
						t.Fatalf("%v: Redis lacks the cold user %s", s, id)
					}
					if isFirstRead(id) && known[id] {
						t.Fatalf("%v: the read of %s is not its first", s, id)
					}
					known[id] = true
				}
			}
		}
	}
}

func TestALongRunLeavesTheHotUsersThatNoWriteHasRemoved(t *testing.T) {
	// A node lacks a key if a write (1 %) is more recent than the node's own read (33 %).
	for _, ids := range (tailScenario{tenReads, 0.01, publishedValues}).heldAfterLongRun() {
		if len(ids) != 10_000 {
			t.Errorf("a node holds %d users, want 10,000", len(ids))
		}
		wantAbout(t, "cold users in the place of hot ones", countOf(ids, isCold), 10_000/34.0, 0.25)
	}
}
