package observability

import (
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"

	"github.com/go-nearcache/nearcache/test/observability/promserver"
)

func alerts(t *testing.T) map[string]rulefmt.Rule {
	t.Helper()
	all, err := promserver.ReadRules(exampleDir + "alerts.yaml")
	check(t, err)
	rules := make(map[string]rulefmt.Rule)
	for _, rule := range all {
		rules[rule.Alert] = rule
	}
	return rules
}

// TestAlerts checks that a healthy fleet fires no alert. It then causes each alert, on the fleet where that is quick,
// and otherwise with synthetic series.
func TestAlerts(t *testing.T) {
	rules := alerts(t)
	e := startScenario(t)
	e.work(8)
	for name, rule := range rules {
		for _, annotation := range []string{"summary", "description", "action"} {
			if rule.Annotations[annotation] == "" {
				t.Errorf("%s has no %s", name, annotation)
			}
		}
		if severity := rule.Labels["severity"]; !slices.Contains([]string{"critical", "warning", "info"}, severity) {
			t.Errorf("%s has the severity %q", name, severity)
		}
		switch name {
		case "NearcacheLoadsFail", "NearcacheFailSafeServing", "NearcacheReplicaUnused", // no loader has failed yet, and no node reads a replica
			"NearcacheRefused", "NearcacheLinkDown", "NearcacheInvalidationsWait", "NearcacheWriterForgets": // Redis refuses nothing, and no cache has a Shadow
		case "NearcacheSourceBehind", "NearcacheSourceIncomplete": // no relay runs
		case "NearcacheLoadsStuck": // no call was abandoned
		default:
			e.exists(rule.Expr)
		}
		if found := e.query(rule.Expr); len(found) != 0 && name != "NearcacheFillsRejected" {
			t.Errorf("%s speaks while all is well: %v", name, found)
		}
	}
	fires := func(name string) {
		t.Helper()
		rule, ok := rules[name]
		if !ok {
			t.Fatalf("there is no alert %s", name)
		}
		if found := e.query(rule.Expr); len(found) == 0 {
			t.Errorf("%s says nothing: %s", name, rule.Expr)
		}
	}

	// A hanging server increases the staleness.
	check(t, e.server.Pause())
	eventually(t, "knowledge is old", func() bool { return e.fleet.nodes[0].client.Stats().Link.Staleness > 850*time.Millisecond })
	e.scrapeFor(time.Minute) // after ten real seconds another alert would take over
	fires("NearcacheStalenessNearBound")
	check(t, e.server.Resume())
	fence := func(what string) {
		t.Helper()
		for _, n := range e.fleet.nodes {
			eventually(t, what, func() bool { return n.client.Fence(t.Context()) == nil })
		}
	}
	fence("the link is live, or live again") // otherwise no node learns of the flush

	check(t, e.server.Command(t.Context(), "FLUSHALL").Error())
	fence("the flush is applied")
	e.scrape()
	fires("NearcacheFlushedByHand")

	for i := range 6 {
		check(t, e.server.Command(t.Context(), "CLIENT", "KILL", "TYPE", "normal").Error())
		eventually(t, "the link is live again", func() bool {
			return e.fleet.nodes[0].client.Stats().Link.Reconnects > uint64(i) && e.fleet.nodes[0].client.Health().Ready
		})
		e.scrape()
	}
	fires("NearcacheLinkFlapping")

	// The remaining alerts would take an hour of real time, so their series are synthetic.
	bypassing := *e
	bypassing.handler = synthetic{
		`nearcache_requests_total{nearcache_cache="airports",nearcache_name="node-1",nearcache_tier="local",nearcache_result="hit"}`:                      {1000, 100},
		`nearcache_requests_total{nearcache_cache="airports",nearcache_name="node-1",nearcache_tier="local",nearcache_result="miss"}`:                     {0, 900},
		`nearcache_requests_total{nearcache_cache="airports",nearcache_name="node-1",nearcache_tier="remote",nearcache_result="hit"}`:                     {0, 900},
		`nearcache_fills_rejected_total{nearcache_name="node-1",nearcache_reason="invalidated"}`:                                                          {0, 800},
		`nearcache_flushes_total{nearcache_name="node-1",nearcache_reason="gap"}`:                                                                         {0, 1},
		`nearcache_verifications_total{nearcache_name="node-1",nearcache_cache="airports",nearcache_result="wrong"}`:                                      {0, 1},
		`nearcache_load_duration_seconds_count{nearcache_name="node-1",nearcache_cache="airports"}`:                                                       {10, 10},
		`nearcache_load_duration_seconds_count{nearcache_name="node-1",nearcache_cache="airports",error_type="timeout"}`:                                  {0, 10},
		`nearcache_tracking_staleness_seconds{nearcache_name="node-1",nearcache_role="primary",server_address="127.0.0.1",server_port="6379"}`:            {0, 1},
		`nearcache_tracking_staleness_seconds{nearcache_name="node-2",nearcache_role="replica",server_address="127.0.0.1",server_port="6380"}`:            {0, 1},
		`nearcache_tracking_mode{nearcache_name="node-1",nearcache_mode="ttl",nearcache_role="primary",server_address="127.0.0.1",server_port="6379"}`:    {0, 1},
		`nearcache_refusals{nearcache_name="node-3",nearcache_operation="write",nearcache_reason="memory",server_address="127.0.0.1",server_port="6379"}`: {0, 1},
		// One cause fires one alert. Here Redis refuses two operations, a database is down, and a connection flaps.
		`nearcache_refusals{nearcache_name="node-3",nearcache_operation="read",nearcache_reason="memory",server_address="127.0.0.1",server_port="6379"}`: {0, 1},
		`nearcache_requests_total{nearcache_cache="down",nearcache_name="node-1",nearcache_tier="remote",nearcache_result="miss"}`:                       {0, 10},
		`nearcache_load_duration_seconds_count{nearcache_name="node-1",nearcache_cache="down",error_type="timeout"}`:                                     {0, 10},
		`nearcache_tracking_staleness_seconds{nearcache_name="node-5",nearcache_role="primary",server_address="127.0.0.1",server_port="6379"}`:           {0.001, 0},
		`nearcache_tracking_staleness_seconds{nearcache_name="node-6",nearcache_role="primary",server_address="127.0.0.1",server_port="6379"}`:           {0.001, 0},
		`nearcache_tracking_reconnects_total{nearcache_name="node-6",nearcache_role="primary",server_address="127.0.0.1",server_port="6379"}`:            {0, 1},
		`nearcache_undelivered_age_seconds{nearcache_name="node-4"}`:                                                                                     {0, 1},
		`nearcache_undelivered_lost_total{nearcache_name="node-4"}`:                                                                                      {0, 1},
		`nearcache_source_age_seconds{nearcache_name="node-7"}`:                                                                                          {0, 1},
		`nearcache_source_failures_total{nearcache_name="node-8"}`:                                                                                       {0, 5},
		`nearcache_source_problems{nearcache_name="node-7"}`:                                                                                             {0, 1},
		`nearcache_source_unclaimed{nearcache_name="node-7"}`:                                                                                            {0, 0},
		`nearcache_value_undecodable_total{nearcache_name="node-1",nearcache_cache="airports"}`:                                                          {0, 1},
		`nearcache_shadow_comparisons_total{nearcache_name="node-1",nearcache_cache="airports",nearcache_result="same"}`:                                 {1, 1},
		`nearcache_shadow_comparisons_total{nearcache_name="node-1",nearcache_cache="airports",nearcache_result="different"}`:                            {0, 1},
		`nearcache_requests_total{nearcache_cache="misspelt",nearcache_name="node-1",nearcache_tier="remote",nearcache_result="miss"}`:                   {0, 10},

		`nearcache_failsafe_served_total{nearcache_name="node-1",nearcache_cache="slow"}`:      {0, 1},
		`nearcache_failsafe_served_total{nearcache_name="node-1",nearcache_cache="down"}`:      {0, 1},
		`nearcache_undelivered_count{nearcache_name="node-1"}`:                                 {0, 100},
		`nearcache_load_stuck{nearcache_name="node-1",nearcache_cache="hanging"}`:              {0, 100},
		`nearcache_mirror_staleness_seconds{nearcache_name="node-1",nearcache_cache="flags"}`:  {0, 1},
		`nearcache_mirror_staleness_seconds{nearcache_name="node-4",nearcache_cache="flags"}`:  {0, 1},
		`nearcache_mirror_memory_usage_bytes{nearcache_name="node-7",nearcache_cache="flags"}`: {9, 9},
		`nearcache_mirror_memory_limit_bytes{nearcache_name="node-7",nearcache_cache="flags"}`: {10, 10},
		`nearcache_mirror_unreadable{nearcache_name="node-7",nearcache_cache="flags"}`:         {0, 1},
	}.handler()
	e = &bypassing
	e.now = e.now.Add(2 * time.Hour) // so that no rule sees the earlier samples
	for range int(80 * time.Minute / defaultInterval) {
		e.now = e.now.Add(defaultInterval - scrapeInterval)
		e.scrape()
	}
	for _, name := range []string{
		"NearcacheHitRatioDropped", "NearcacheFillsRejected", "NearcacheGaps", "NearcacheWrongAnswer", "NearcacheLoadsFail", "NearcacheLinkDown",
		"NearcacheDegraded", "NearcacheReplicaUnused", "NearcacheRefused", "NearcacheInvalidationsWait", "NearcacheInvalidationsLost",
		"NearcacheUndecodable", "NearcacheWriterForgets", "NearcacheNothingFound", "NearcacheSourceBehind", "NearcacheSourceIncomplete",
		"NearcacheInvalidationsPileUp", "NearcacheMirrorNearLimit", "NearcacheMirrorUnreadable",
	} {
		fires(name)
	}
	for name, about := range map[string][2]string{
		"NearcacheLinkDown":           {"nearcache_name", "node-1"}, // and not a replica
		"NearcacheRefused":            {"nearcache_name", "node-3"},
		"NearcacheNothingFound":       {"nearcache_cache", "misspelt"},
		"NearcacheStalenessNearBound": {"nearcache_name", "node-5"},
		"NearcacheLinkFlapping":       {"nearcache_name", "node-6"},
		"NearcacheFailSafeServing":    {"nearcache_cache", "slow"},
		"NearcacheMirrorBehind":       {"nearcache_name", "node-4"},
		"NearcacheLoadsStuck":         {"nearcache_cache", "hanging"},
	} {
		if found := e.query(rules[name].Expr); len(found) != 1 || found[0].Metric.Get(about[0]) != about[1] {
			t.Errorf("%s is to speak of %s and nothing else: %v", name, about[1], found)
		}
	}
	if found := e.query(rules["NearcacheSourceBehind"].Expr); len(found) != 2 {
		t.Errorf("NearcacheSourceBehind must fire for an old change and for a failing relay: %v", found)
	}
	if len(rules) != 25 {
		t.Errorf("%d alerts, of which 25 are tried here", len(rules))
	}
}

// Services share cache names, and every drop-in client has the same name. A busy, healthy service must not hide the
// trouble of another.
func TestAlertsTellServicesApart(t *testing.T) {
	const (
		loads    = `nearcache_load_duration_seconds_count{nearcache_cache="users"`
		requests = `nearcache_requests_total{nearcache_cache="users",nearcache_tier=`
		shadows  = `nearcache_shadow_comparisons_total{nearcache_cache="users",nearcache_result=`
	)
	healthy := synthetic{loads + `}`: {1000}, shadows + `"same"}`: {1000}, requests + `"remote",nearcache_result="hit"}`: {1000}}.handler()
	p := newPrometheus(t, nil)
	failing := synthetic{loads + `,error_type="timeout"}`: {1}, shadows + `"different"}`: {1}}.handler()
	misspelt := synthetic{requests + `"remote",nearcache_result="miss"}`: {10}}.handler()
	for range int(2 * time.Minute / scrapeInterval) {
		p.now = p.now.Add(scrapeInterval)
		check(t, p.scraped.Scrape(t.Context(), healthy, labels.FromStrings("job", "shop"), p.now))
		check(t, p.scraped.Scrape(t.Context(), failing, labels.FromStrings("job", "billing"), p.now))
		check(t, p.scraped.Scrape(t.Context(), misspelt, labels.FromStrings("job", "search"), p.now))
	}
	rules := alerts(t)
	for name, job := range map[string]string{"NearcacheLoadsFail": "billing", "NearcacheWriterForgets": "billing", "NearcacheNothingFound": "search"} {
		if found := p.query(rules[name].Expr); len(found) != 1 || found[0].Metric.Get("job") != job {
			t.Errorf("%s must fire for %s alone: %v", name, job, found)
		}
	}
}

// A server without a watermark has a series only while it is down. One sample of a short outage must not count as the
// mean of a minute.
func TestAShortOutageIsNoStaleness(t *testing.T) {
	const series = `nearcache_tracking_staleness_seconds{nearcache_name="default",nearcache_role="primary"}`
	p, rule := newPrometheus(t, nil), alerts(t)["NearcacheStalenessNearBound"]
	for _, exported := range []synthetic{{series: {3}}, {`up`: {1}}} {
		p.now = p.now.Add(scrapeInterval)
		check(t, p.scraped.Scrape(t.Context(), exported.handler(), labels.FromStrings("job", "shop"), p.now))
	}
	if found := p.query(rule.Expr); len(found) != 0 {
		t.Errorf("the alert holds after the outage: %v", found)
	}
}
