package main

import (
	"slices"
	"strings"
	"testing"
)

// recorded returns the sections of the results page, with a suite rate in which the second contender had these turns.
func recorded(t *testing.T, turns ...rateResult) (results, report) {
	t.Helper()
	sections, err := readResults()
	if err != nil {
		t.Fatal(err)
	}
	good := slices.Repeat(rateResults{{Requests: 1, KeptRate: true}}, len(turns))
	all := slices.Repeat([]rateResults{good}, len(rateContenders))
	all[1] = turns
	var r report
	for _, s := range rateScenarios {
		s.addTo(&r, all)
	}
	sections[rateSuite] = "Measured on 2000-01-01 in 1 s: an abacus, go1\n\n" + r.markdown()
	return sections, r
}

func quoteSpeed(t *testing.T, sections results) string {
	t.Helper()
	q := &quoter{results: sections}
	text := q.speed() + q.provenance()
	if q.err != nil {
		t.Fatal(q.err)
	}
	return text
}

func TestAShortfallFailsItsRequirementAndReachesTheManual(t *testing.T) {
	for want, turn := range map[string]rateResult{
		"fell behind in 1 of 1 turns": {Requests: 1},
		"failed requests: 3":          {Requests: 3, Failures: 3, KeptRate: true},
	} {
		sections, r := recorded(t, turn)
		if _, failed := r.shortfalls(); len(failed) != len(rateScenarios) || !strings.Contains(failed[0], want) {
			t.Errorf("failed requirements = %q, want %q in each scenario", failed, want)
		}
		if text := quoteSpeed(t, sections); !strings.Contains(text, want) {
			t.Errorf("the excerpt lacks %q:\n%s", want, text)
		}
	}
}

func TestAHitIsQuotedBesideASuiteThatHasNotRun(t *testing.T) {
	sections, _ := recorded(t, rateResult{Requests: 1, KeptRate: true})
	sections[rateSuite] = notMeasured
	hit, err := sections.cell("hit", "measurement", nearName, "result")
	if err != nil {
		t.Fatal(err)
	}
	sections["hit"] = strings.Replace(sections["hit"], hit, "4321.0 ns", 1)
	if text := quoteSpeed(t, sections); !strings.Contains(text, "4321 ns") {
		t.Errorf("the excerpt lacks the new time:\n%s", text)
	}
}
