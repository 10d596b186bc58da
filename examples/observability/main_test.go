package main

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

var check = testutil.Check

// scrapeInterval is that of prometheus.yaml. test/observability evaluates the dashboard at the same interval.
const scrapeInterval = 5 * time.Second

// TestConfigurationOfPrometheus knows the settings that the example uses, and no others: a misspelt one fails.
func TestConfigurationOfPrometheus(t *testing.T) {
	text, err := os.ReadFile("prometheus.yaml")
	check(t, err)
	var configuration struct {
		Global struct {
			ScrapeInterval     model.Duration `yaml:"scrape_interval"`
			EvaluationInterval model.Duration `yaml:"evaluation_interval"`
		}
		RuleFiles     []string `yaml:"rule_files"`
		ScrapeConfigs []struct {
			JobName       string                       `yaml:"job_name"`
			StaticConfigs []struct{ Targets []string } `yaml:"static_configs"`
		} `yaml:"scrape_configs"`
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	check(t, decoder.Decode(&configuration))
	if time.Duration(configuration.Global.ScrapeInterval) != scrapeInterval || !slices.Equal(configuration.RuleFiles, []string{"alerts.yaml"}) {
		t.Errorf("%+v", configuration)
	}
	if jobs := configuration.ScrapeConfigs; len(jobs) != 1 || len(jobs[0].StaticConfigs) != 1 || !slices.Equal(jobs[0].StaticConfigs[0].Targets, []string{defaultListen}) {
		t.Errorf("%+v does not scrape %s, where the example listens", jobs, defaultListen)
	}
}

// TestRun runs the program from end to end: it serves, exports over OTLP and shows a complete trace.
func TestRun(t *testing.T) {
	received := &collector{metrics: map[string]bool{}, spans: map[string]bool{}}
	otlp := httptest.NewServer(received)
	defer otlp.Close()
	server := redistest.Start(t, redistest.Config{})
	var out bytes.Buffer
	check(t, run(t.Context(), options{listen: "localhost:0", otlp: otlp.URL, redis: server.Addr(), duration: time.Second}, &out, slog.New(slog.NewTextHandler(t.Output(), nil))))
	http.DefaultClient.CloseIdleConnections()

	text := out.String()
	t.Log(text)
	last := 0
	for _, part := range []string{"trace ", "GET /airports/", "└─ get airports", "PIPELINE", "SET", "load airports", "EVALSHA"} {
		i := strings.Index(text[last:], part)
		if i < 0 {
			t.Fatalf("the trace does not go on with %q", part)
		}
		last += i
	}
	if !regexp.MustCompile(`wait airports .*nearcache.scope=fleet → span \w{16} of trace \w{32}`).MatchString(text) {
		t.Error("the other node's trace does not lead to the one that it waited for")
	}
	received.mu.Lock()
	defer received.mu.Unlock()
	for _, name := range []string{"nearcache.requests", "nearcache.tracking.staleness", "nearcache.load.duration", "db.client.operation.duration"} {
		if !received.metrics[name] {
			t.Errorf("the collector has not been told of %s", name)
		}
	}
	for _, name := range []string{"get airports", "load airports", "PIPELINE"} {
		if !received.spans[name] {
			t.Errorf("the collector has no span %q", name)
		}
	}
}

// test/observability evaluates the dashboard and the alerts on its own fleet. The example must export the same names.
func TestExporterHasTheNamesOfTheDashboard(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	providers, err := newProviders(t.Context(), "")
	check(t, err)
	defer func() { check(t, providers.shutdown(t.Context())) }()
	nodes, err := openFleet(t.Context(), server.ClientOption(), providers, slog.New(slog.DiscardHandler))
	check(t, err)
	defer func() { check(t, nodes.close(t.Context())) }()
	_, err = nodes[0].airports.Get(t.Context(), "VIE")
	check(t, err)

	response := httptest.NewRecorder()
	providers.metricsHandler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	dashboard, err := os.ReadFile("dashboard.json")
	check(t, err)
	for _, name := range []string{
		"nearcache_requests_total",             // a counter's suffix
		"nearcache_tracking_staleness_seconds", // a unit
		"nearcache_load_duration_seconds_bucket",
		"nearcache_name", // a label
	} {
		word := regexp.MustCompile(`\b` + name + `\b`)
		if !word.Match(dashboard) {
			t.Errorf("the dashboard does not use %s", name)
		}
		if !word.Match(response.Body.Bytes()) {
			t.Errorf("the example does not export %s", name)
		}
	}
}
