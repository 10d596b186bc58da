//go:build full

package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

// TestSystems runs a short measurement of every system.
func TestSystems(t *testing.T) {
	var results []result
	for _, name := range systems {
		r, err := measureSystem(t.Context(), name, 300*time.Millisecond)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for what, o := range map[string]*outcome{"cut": &r.cut, "restart": r.restart} {
			if o != nil && o.lost > 0 && !o.reported {
				t.Errorf("%s: %s: %d messages were lost and nobody was told", name, what, o.lost)
			}
		}
		if r.healthy.lost > 0 || r.writes <= 0 || len(r.latency) == 0 {
			t.Errorf("%s: %+v", name, r)
		}
		results = append(results, r)
	}
	report := reportSpeed(results)
	t.Log("\n" + report.details)

	document := filepath.Join(t.TempDir(), "RESULTS.md")
	const old = "before\n<!-- measured: make patterns, speed -->\nold\n<!-- end -->\nafter\n"
	if err := os.WriteFile(document, []byte(old), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := replace(document, report.part, report.details); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(document)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"before\n", "| gossip |", " cores of ", "\nafter\n"} {
		if !strings.Contains(string(content), want) {
			t.Errorf("the document lacks %q:\n%s", want, content)
		}
	}
	if strings.Contains(string(content), "\nold\n") {
		t.Error("the old table is still there")
	}
}

// TestBoundUnderFaults runs the phases with RequireBus on one transport. The counts of an idle fleet need a stopwatch, so it leaves them out.
func TestBoundUnderFaults(t *testing.T) {
	f, err := openFleet(t.Context(), "pubsub")
	if err != nil {
		t.Fatal(err)
	}
	f.mayLag, f.bound = true, bound
	episodes, err := f.underFaults(t.Context(), 2*bound, true)
	if err = errors.Join(err, f.close(t.Context())); err != nil {
		t.Fatal(err)
	}
	if total := (boundResult{episodes: episodes}).total(); len(episodes) != 3 || total.reads == 0 || total.beyond > 0 {
		t.Errorf("%+v", episodes)
	}
}
