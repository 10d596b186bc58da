//go:build full

package incidents

import (
	"context"
	"flag"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/rulefmt"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/test/observability/promserver"
)

var rulesFile = flag.String("rules", "../../../examples/observability/alerts.yaml", "the alert rules to test")

// slow is a RemoteTimeout with which a busy machine is no incident.
const slow = 30 * time.Second

func TestMain(m *testing.M) { leakcheck.Main(m) }

// TestIncidents has the two fastest incidents happen. When their alerts come depends on the machine, and is not judged here.
func TestIncidents(t *testing.T) {
	rules, err := promserver.ReadRules(*rulesFile)
	if err != nil {
		t.Fatal(err)
	}
	rules = slices.DeleteFunc(rules, func(rule rulefmt.Rule) bool {
		return strings.Contains(rule.Expr, "_seconds") // speaks of a busy machine, whose seconds are not those of the rules
	})
	for name, alert := range map[string]string{
		"Redis is full and evicts nothing": "NearcacheRefused",
		"somebody flushes Redis":           "NearcacheFlushedByHand",
	} {
		t.Run(name, func(t *testing.T) {
			of := incidents[slices.IndexFunc(incidents, func(of incident) bool { return of.name == name })]
			of.timeout = slow
			ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
			defer cancel()
			v, err := of.try(ctx, rules, 200, 0)
			if err != nil {
				t.Fatal(err)
			}
			if v.first.Name != alert || v.after < 0 || v.astray != "" {
				t.Errorf("%+v", v)
			}
		})
	}
}

func TestNormalTraffic(t *testing.T) {
	rules := []rulefmt.Rule{{Alert: "Reads", Expr: `sum(increase(nearcache_requests_total[1d])) > 0`}}
	alerts, err := normal(t.Context(), rules, 200, 8*time.Minute, slow)
	if err != nil || len(alerts) != 1 || alerts[0].Name != "Reads" {
		t.Errorf("%v, %v; want the one alert that each read gives", alerts, err)
	}
}

func TestAstray(t *testing.T) {
	const line = `{"msg":"nearcache: Redis refuses writes: what is loaded is not stored","error":"OOM command not allowed"}`
	for text, leads := range map[string]bool{
		`Redis is full (OOM): see "nearcache: Redis refuses"`:          true,
		`Redis is full: see "nearcache: Redis refuses"`:                false, // no cause
		`Redis is full (OOM): see "nearcache: Redis is full"`:          false, // no such line
		`Redis is full (OOM): see the log`:                             false, // which line?
		`NOPERM, OOM or WRONGPASS: see "tracking: connection is lost"`: false,
		`"nearcache: L1 is degraded" or "nearcache: Redis refuses"`:    false,
	} {
		if astray := (incident{cause: "OOM"}).astray(text, line); (astray == "") != leads {
			t.Errorf("%s: %q", text, astray)
		}
	}
	if (incident{cause: "NOPERM"}).astray(`NOPERM: see "nearcache: Redis refuses"`, line) == "" {
		t.Error("a text leads to a cause that no node has named")
	}
}

func TestReport(t *testing.T) {
	refused := promserver.Alert{Name: "NearcacheRefused", For: 15 * time.Second}
	for want, v := range map[string]verdict{
		"":                       {first: refused, after: time.Minute},
		"there is no alert":      {},
		"before the incident":    {first: refused, after: -1},
		"the alert is late":      {first: refused, after: 3 * time.Minute},
		"one cause has given":    {first: refused, after: time.Minute, others: []string{"NearcacheLinkDown"}},
		"no node has written it": {first: refused, after: time.Minute, astray: "no node has written it"},
	} {
		if got := v.fault(); (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("the fault of %+v is %q, want %q", v, got, want)
		}
	}
}
