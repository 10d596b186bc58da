package linktest

import (
	"strings"
	"testing"
)

// See "The manual" in CONTRIBUTING.md. A word is what wc -w counts.
const (
	maxPages       = 30
	maxManualWords = 44_000
	maxReadmeWords = 1_000
)

func TestManualKeepsItsBudget(t *testing.T) {
	t.Parallel()
	all := files(t, ".md")
	pages, words := 0, 0
	for name, text := range all {
		if strings.HasPrefix(name, "docs/") {
			pages++
			words += len(strings.Fields(text))
		}
	}
	for _, budget := range []struct {
		what       string
		got, limit int
	}{
		{"pages under docs", pages, maxPages},
		{"words under docs", words, maxManualWords},
		{"words in README.md", len(strings.Fields(all["README.md"])), maxReadmeWords},
	} {
		if budget.got == 0 || budget.got > budget.limit {
			t.Errorf("%d %s, want 1 to %d: give each fact one home, as CONTRIBUTING.md says",
				budget.got, budget.what, budget.limit)
		}
	}
}
