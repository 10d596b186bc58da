package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/test/loads/service"
)

// oneCell returns a table in which the release fails 400 of 1,000 reads, and the pool alone 500.
func oneCell(t *testing.T, name string, subject service.Result) table {
	t.Helper()
	cells, err := selectCells(name)
	testutil.Check(t, err)
	tree := side{name: workingTree, results: []service.Result{subject}}
	return newTable(cells, tree, sideWith("v1", 400), sideWith(perRequest, 500))
}

func failing(reads int) service.Result { return service.Result{Tally: tally(reads, 0)} }

func passes(t table) bool { return !slices.ContainsFunc(t.figures(), figure.missed) }

func TestCellIsLostByOneFurtherFailure(t *testing.T) {
	for name, mayFail := range map[string]int{
		"single-down-constant-1.3":   555,
		"single-down-constant-3":     550,
		"batch-healthy-constant-1.3": 550,
		"derived-down-constant-0.7":  550,
		"derived-healthy-constant-3": 575,
		"nested-flushed-constant-3":  575,
		"batch-healthy-varying-0.7":  550,
		"single-slow-quick-1.3":      550,
		"single-down-varying-1.3":    625,
		"batch-slow-constant-3":      825,
		"derived-slow-varying-3":     975,
	} {
		if !passes(oneCell(t, name, failing(mayFail))) {
			t.Errorf("%s is lost with %d failures", name, mayFail)
		}
		if lost := oneCell(t, name, failing(mayFail+1)); passes(lost) || !strings.Contains(lost.summary(), "LOST") {
			t.Errorf("%s is not lost with %d failures:%s", name, mayFail+1, lost.summary())
		}
	}
}

func TestKnownGapIsStillReportedAndChecked(t *testing.T) {
	const name = "nested-slow-constant-3"
	const worse, missed, exceeded, leaked = "above v1", "above the pool alone", "10 loads at once", "outlive Close"
	for _, test := range []struct {
		subject service.Result
		passes  bool
		lists   []string
	}{
		{failing(410), true, nil},
		{failing(411), true, []string{worse}},
		{failing(550), true, []string{worse}},
		{failing(551), true, []string{worse, missed}},
		{service.Result{PeakLoads: service.CellLimit}, true, nil},
		{service.Result{PeakLoads: service.CellLimit + 1}, false, []string{exceeded}},
		{service.Result{Leaks: []string{"stack"}}, false, []string{leaked}},
	} {
		got := oneCell(t, name, test.subject)
		summary := got.summary()
		lacksList := slices.ContainsFunc(test.lists, func(title string) bool { return !strings.Contains(summary, title) })
		if passes(got) != test.passes || lacksList || strings.Count(summary, name) != len(test.lists) {
			t.Errorf("want passes = %t and the lists %q, got %t:%s", test.passes, test.lists, passes(got), summary)
		}
	}
}

func TestSelectCells(t *testing.T) {
	for pattern, want := range map[string]int{"": 0, allCells: 108, "batch-(down|flushed)": 12} {
		if cells, err := selectCells(pattern); len(cells) != want || err != nil {
			t.Errorf("%q: got %d cells and %v, want %d", pattern, len(cells), err, want)
		}
	}
	for _, pattern := range []string{"(", "no such cell"} {
		if _, err := selectCells(pattern); err == nil {
			t.Errorf("%q is accepted", pattern)
		}
	}
}
