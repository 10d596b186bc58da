package main

import (
	"errors"
	"strings"
	"testing"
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
	const ran, violated = "x_test.go:1: 12 runs, 80 per second and core\n", `x_test.go:2: seed 7: "Fresh" is violated: ...`
	failed := errors.New("exit status 1")
	if r, err := interpret([]byte(ran+violated), failed); err != nil || r.runs != 12 || r.guarantee != "Fresh" {
		t.Errorf("a violation: got %+v, %v", r, err)
	}
	if r, err := interpret([]byte(ran), nil); err != nil || r.runs != 12 || r.guarantee != "" {
		t.Errorf("a survivor: got %+v, %v", r, err)
	}
	for _, output := range []string{"panic: broken", ran + "panic: broken"} {
		if _, err := interpret([]byte(output), failed); err == nil {
			t.Errorf("%q counts as a verdict", output)
		}
	}
}
