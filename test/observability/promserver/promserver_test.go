package promserver

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

// TestEvaluate has an alert wait for as long as its rule says, speak once, and end when its series does.
func TestEvaluate(t *testing.T) {
	path := filepath.Join(t.TempDir(), "rules.yaml")
	const text = `groups: [{name: g, rules: [{alert: Full, expr: "full > 0", for: 10s, annotations: {summary: "{{ $labels.instance }}: {{ $value }}", action: "mend {{ $labels.disk }}"}}]}]`
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	rules, err := ReadRules(path)
	if err != nil {
		t.Fatal(err)
	}
	s := New()
	defer s.Close()
	now := time.Now()
	for i, step := range []struct {
		says  string
		fires bool
	}{
		{"full{disk=\"a\"} 1\n", false},
		{"full{disk=\"a\"} 1\n", false},
		{"full{disk=\"a\"} 2\n", true},
		{"full{disk=\"a\"} 2\n", false},
		{"", false},
		{"full{disk=\"a\"} 3\n", false},
		{"full{disk=\"a\"} 3\n", false},
		{"full{disk=\"a\"} 3\n", true},
	} {
		now = now.Add(5 * time.Second)
		exporter := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/plain; version=0.0.4")
			_, _ = io.WriteString(w, step.says)
		})
		if err := s.Scrape(t.Context(), exporter, labels.FromStrings("instance", "node-1"), now); err != nil {
			t.Fatal(err)
		}
		fired, err := s.Evaluate(t.Context(), rules, now)
		if err != nil || (len(fired) == 1) != step.fires {
			t.Errorf("step %d: %+v, %v", i, fired, err)
		}
		if i == 2 && (fired[0].Instance != "node-1" || fired[0].Text != "node-1: 2\n\nmend a") {
			t.Errorf("%+v", fired[0])
		}
	}
}

func TestWrong(t *testing.T) {
	if _, err := ReadRules(filepath.Join(t.TempDir(), "none.yaml")); err == nil {
		t.Error("rules that do not exist are read")
	}
	path := filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(path, []byte(`groups: [{name: g, rules: [{alert: A, expr: "1 >"}]}]`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadRules(path); err == nil {
		t.Error("a rule without an expression is read")
	}
	s := New()
	defer s.Close()
	if s.Scrape(t.Context(), http.NotFoundHandler(), labels.EmptyLabels(), time.Now()) == nil {
		t.Error("an exporter that is not there is scraped")
	}
	if _, err := s.Query(t.Context(), "1 +", time.Now()); err == nil {
		t.Error("half a query is answered")
	}
}
