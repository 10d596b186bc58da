package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

// contestOf returns one round of a mix whose second class has the given tallies.
func contestOf(lock time.Duration, class service.Class, subject, pool service.Tally) *contest {
	fine := tally(0, 0)
	return &contest{
		mix:     service.Mix{Slots: 2, Lock: lock, Classes: []service.Class{{Rate: 1}, class}},
		subject: []service.Tally{fine, subject}, pool: []service.Tally{fine, pool}, rounds: 1,
	}
}

func failingBesideAPool(reads int) *contest {
	return contestOf(0, service.Class{Rate: 1}, tally(reads, 0), tally(200, 0))
}

func TestOneClassLosesAMix(t *testing.T) {
	requests, job := service.Class{Rate: 1}, service.Class{Workers: 1, Ending: service.Patient}
	for name, worseBy := range map[string]func(reads int) *contest{
		"failures":     func(n int) *contest { return failingBesideAPool(300 + n) },
		"after a lock": func(n int) *contest { return contestOf(time.Second, requests, tally(20+n, 0), tally(4, 0)) },
		"a slow job":   func(n int) *contest { return contestOf(0, job, service.Tally{Reads: 500 - n}, tally(0, 0)) },
	} {
		if worseBy(0).lost() {
			t.Errorf("%s: the mix is lost at the threshold", name)
		}
		if report := describeContests(workingTree, []*contest{worseBy(0), worseBy(1)}); strings.Count(report, "LOST") != 1 {
			t.Errorf("%s: want one lost class:%s", name, report)
		}
	}
}

func TestKnownGapCoversOnlyDirectReadersThatAreNotStarved(t *testing.T) {
	lostBesideNestedLoads := func(path service.Path, failed int) bool {
		c := failingBesideAPool(failed)
		c.mix.Classes[0].Path, c.mix.Classes[1].Path = service.Input, path
		return c.lost()
	}
	if lostBesideNestedLoads(service.Direct, 800) || !lostBesideNestedLoads(service.Direct, 801) {
		t.Error("direct readers need a quarter of the pool's successful reads")
	}
	if !lostBesideNestedLoads(service.OuterLoader, 301) {
		t.Error("the gap covers nested readers")
	}
}

func TestMixNearAThresholdRunsAgain(t *testing.T) {
	for failed, want := range map[int]int{250: 1, 270: maxRounds, 400: maxRounds, 500: 2} {
		c := failingBesideAPool(failed)
		for !c.decided() {
			c.rounds++
		}
		if c.rounds != want {
			t.Errorf("%d failed reads: %d rounds, want %d", failed, c.rounds, want)
		}
	}
}

func TestRequiredFiguresOfMixes(t *testing.T) {
	fine, lost, exceeding := failingBesideAPool(200), failingBesideAPool(400), failingBesideAPool(200)
	exceeding.peakLoads = exceeding.mix.Slots + 1
	missed := func(odd *contest, others int) bool {
		all := append(slices.Repeat([]*contest{fine}, others), odd)
		return slices.ContainsFunc(contestFigures(all), figure.missed)
	}
	if missed(lost, 24) || !missed(lost, 23) {
		t.Error("one mix in 25 may be lost, and no more")
	}
	if !missed(exceeding, 300) {
		t.Error("no mix may exceed its limit")
	}
}
