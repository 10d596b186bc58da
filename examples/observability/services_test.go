package main

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

// Services share cache names, and every drop-in client has the same one. A busy, healthy service must not hide the trouble of another.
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

// A server without a watermark has a series only while it is down. One sample of a short outage must not pass for the mean of a minute.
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
