package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

func tally(failed, rows int) service.Tally {
	return service.Tally{Reads: 1000, Failed: failed, Rows: rows}
}

func TestLoses(t *testing.T) {
	for _, test := range []struct {
		name           string
		subject, other service.Tally
		want           bool
	}{
		{"equal", tally(50, 100), tally(50, 100), false},
		{"just under 3 points", tally(79, 100), tally(50, 100), false},
		{"3 points", tally(80, 100), tally(50, 100), true},
		{"fewer rows excuse no failures", tally(80, 10), tally(50, 100), true},
		{"just under half as many rows again", tally(50, 149), tally(50, 100), false},
		{"half as many rows again", tally(50, 150), tally(50, 100), true},
		{"more rows, but fewer failures", tally(49, 900), tally(50, 100), false},
		{"no rows on either side", tally(0, 0), tally(0, 0), false},
		{"rows against none", tally(0, 5), tally(0, 0), true},
	} {
		if got := loses(test.subject, test.other); got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}

// sideWith returns a side of 100 seeds. The first seeds fail these many of 1,000 reads, and the others none.
func sideWith(name string, failed ...int) side {
	s := side{name: name}
	for i, n := range slices.Concat(failed, make([]int, 100-len(failed))) {
		s.results = append(s.results, service.Result{Seed: uint64(i + 1), Tally: tally(n, 100)})
	}
	return s
}

// failsHealthyReads returns a side of 100 seeds. The first seeds fail these many of 100 healthy reads.
func failsHealthyReads(name string, failed ...int) side {
	s := sideWith(name)
	for i, n := range failed {
		s.results[i].HealthyReads, s.results[i].HealthyFailed = 100, n
	}
	return s
}

func TestRecovers(t *testing.T) {
	type period = service.Tally
	for _, test := range []struct {
		name        string
		after, calm period
		want        bool
	}{
		{"just under 3 points", tally(79, 0), tally(50, 0), true},
		{"3 points", tally(80, 0), tally(50, 0), false},
		{"a few failures of few reads", period{Reads: 50, Failed: 10}, period{Reads: 50}, true},
		{"only writes fail", period{Writes: 100, FailedWrites: 11}, period{Writes: 100}, false},
		{"just under half as many queries again", period{Queries: 149}, period{Queries: 100}, true},
		{"half as many queries again", period{Queries: 150}, period{Queries: 100}, false},
		{"a few queries against none", period{Queries: 10}, period{}, true},
		{"more queries against none", period{Queries: 11}, period{}, false},
	} {
		if got := recovers(service.Recovery{AfterEvent: test.after, WithoutEvent: test.calm}); got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}

// staysOverloaded returns a side of 100 seeds, of which that many do not recover.
func staysOverloaded(seeds int) side {
	s := sideWith("overloaded")
	for i := range seeds {
		s.results[i].Recovery = &service.Recovery{AfterEvent: tally(500, 100), WithoutEvent: tally(0, 100)}
	}
	return s
}

func TestFigures(t *testing.T) {
	plain := failsHealthyReads(perRequest, 1, 1, 1, 1)
	leaking := sideWith("leaking")
	leaking.results[7].Leaks = []string{"probe"}
	good, bad := sideWith("good"), sideWith("bad", 900, 900, 900, 900)
	for _, test := range []struct {
		name   string
		sides  []side // the subject first
		missed string // the beginning of the figure's name
	}{
		{"3 % lost", []side{sideWith("tree", 30, 30, 30), good}, ""},
		{"4 % lost", []side{sideWith("tree", 30, 30, 30, 30), bad, good}, "seeds lost against good"},
		{"mean at its limit", []side{sideWith("tree", 500), good}, ""},
		{"the best release", []side{sideWith("tree", 501), bad, good}, "mean share of failed reads above good"},
		{"cache-aside is only reported", []side{bad, bad, sideWith(cacheAside)}, ""},
		{"3 % of the healthy parts", []side{failsHealthyReads("tree", 4, 4, 4, 3), good, plain}, ""},
		{"4 % of the healthy parts", []side{failsHealthyReads("tree", 4, 4, 4, 4), good, plain}, "healthy parts lost"},
		{"1 % does not recover", []side{staysOverloaded(1), good}, ""},
		{"2 % do not recover", []side{staysOverloaded(2), staysOverloaded(2)}, "seeds that do not recover"},
		{"the subject leaks", []side{leaking, good}, "goroutines after Close"},
		{"a release leaks", []side{good, leaking}, ""},
	} {
		var missed []string
		for _, f := range (comparison{subject: test.sides[0], others: test.sides[1:]}).figures() {
			if f.missed() {
				missed = append(missed, f.name)
			}
		}
		asWanted := len(missed) == 0
		if test.missed != "" {
			asWanted = len(missed) == 1 && strings.HasPrefix(missed[0], test.missed)
		}
		if !asWanted {
			t.Errorf("%s: the missed figures are %q, want %q", test.name, missed, test.missed)
		}
	}
}

func TestWorstSeedComesFirst(t *testing.T) {
	got := lostSeeds(sideWith("tree", 40, 10, 300, 90), sideWith("release"))
	if want := []int{2, 3, 0}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
