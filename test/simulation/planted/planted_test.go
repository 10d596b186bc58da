package main

import (
	"errors"
	"strings"
	"testing"
	"time"
)

const root = "../../.."

func TestEveryFaultMatchesTheLibrary(t *testing.T) {
	if _, err := plant(root, faults); err != nil {
		t.Error(err)
	}
	names := map[string]bool{}
	for _, f := range faults {
		if names[f.name] {
			t.Errorf("two faults are named %q, so they share one switch", f.name)
		}
		names[f.name] = true
	}
}

func TestAFaultThatDoesNotFitIsRefused(t *testing.T) {
	for _, f := range []fault{
		{"no file", "gone.go", "package", "PLANTED"},
		{"no match", "cache.go", "no such text", "PLANTED"},
		{"several matches", "cache.go", "func ", "PLANTED"},
		{"no switch", "cache.go", "package nearcache", "OLD"},
		{"bad syntax", "cache.go", "package nearcache", "OLD PLANTED"},
	} {
		if _, err := plant(root, []fault{f}); err == nil || !strings.Contains(err.Error(), f.name) {
			t.Errorf("%s: got %v, want an error with the fault's name", f.name, err)
		}
	}
}

func TestOnlyAViolationCountsAsFound(t *testing.T) {
	const (
		passed    = "x_test.go:1: no check has failed in 12 runs\n"
		table     = "x_test.go:1: failed checks in 12 runs:\n"
		violated  = `x_test.go:2: seed 7 (cost): "one load per key" is violated: ...` + "\n"
		tolerated = `x_test.go:3: seed 7, not shrunk: "one load per key" is violated: ...` + "\n"
	)
	failed := errors.New("exit status 1")
	r, err := interpret([]byte(violated+table), failed)
	if err != nil || r.runs != 12 || r.guarantee != "one load per key" || r.seed != 7 || !r.isCost {
		t.Errorf("a violation: got %+v, %v", r, err)
	}
	for _, output := range []string{passed, tolerated + table} {
		if r, err := interpret([]byte(output), nil); err != nil || r.runs != 12 || r.guarantee != "" {
			t.Errorf("a survivor: got %+v, %v", r, err)
		}
	}
	for _, output := range []string{"panic: broken", passed + "panic: broken", "no check has failed in 12 runs\nseed 7 has not ended"} {
		if _, err := interpret([]byte(output), failed); err == nil {
			t.Errorf("%q counts as a verdict", output)
		}
	}
}

func TestACostCountsOnlyIfTheFaultCausesIt(t *testing.T) {
	const costlySeed, revealingSeed = 5, 9 // the first has a cost with and without the fault
	for name, test := range map[string]struct {
		limit time.Duration
		want  string
	}{
		"the search goes on": {time.Minute, "due to the fault"},
		"its time is over":   {time.Second, ""},
	} {
		run := func(fault string, seed int, _ ...string) (result, error) {
			r := result{runs: 1, took: time.Second, isCost: true}
			switch {
			case seed <= costlySeed:
				r.seed, r.guarantee = costlySeed, "unrelated"
			case fault != noFault:
				r.seed, r.guarantee = revealingSeed, "due to the fault"
			}
			return r, nil
		}
		if r, err := search(run, "a fault", "", 1, test.limit); err != nil || r.guarantee != test.want {
			t.Errorf("%s: got %q, %v, want %q", name, r.guarantee, err, test.want)
		}
	}
}
