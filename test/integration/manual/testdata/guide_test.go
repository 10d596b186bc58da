// TestGuide runs these tests beside guide.go and the Go blocks of docs/guide.md. The writing blocks run in badday.
package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func fileOf(t *testing.T, content []byte) string {
	name := filepath.Join(t.TempDir(), "ca.pem")
	check(os.WriteFile(name, content, 0o600))
	return name
}

func TestPrivateCA(t *testing.T) {
	authority := must(redistest.NewAuthority())
	server := redistest.Start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority}})
	url, trusted := "rediss://"+server.TLSAddr(), fileOf(t, authority.PEM())
	client := must(openClient(t.Context(), url, trusted))
	testutil.Eventually(t, "the client has connected", func() bool { return client.Health().Ready })
	check(client.Close(t.Context()))

	for name, c := range map[string]struct{ url, file, want string }{
		"another CA":  {url, fileOf(t, must(redistest.NewAuthority()).PEM()), "certificate"},
		"no PEM file": {url, fileOf(t, []byte("text")), "PEM"},
		"no TLS":      {"redis://" + server.Addr(), trusted, "rediss://"},
	} {
		if _, err := openClient(t.Context(), c.url, c.file); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want an error with %q", name, err, c.want)
		}
	}
}

func TestEmptyPageIsCached(t *testing.T) {
	client = newTestClient(t)
	loads := 0
	orders = must(newOrders(func(context.Context, string) ([]Order, error) {
		loads++
		return nil, nil
	}))
	for range 3 {
		must(orders.Get(t.Context(), "7:1"))
	}
	if loads != 1 {
		t.Errorf("three reads of an empty page made %d loads", loads)
	}
}

func TestTelemetryProbeAndShutdown(t *testing.T) {
	var spans strings.Builder
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		must(io.Copy(&spans, r.Body))
	}))
	defer collector.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.URL)
	tracers := must(startTelemetry(t.Context()))
	redis := redistest.Start(t, redistest.Config{})
	client = must(openClient(t.Context(), "redis://"+redis.Addr(), ""))
	orders = must(newOrders(func(context.Context, string) ([]Order, error) { return []Order{{"1"}}, nil }))
	must(orders.Get(t.Context(), "7:1"))

	answers := func(path, text string) bool {
		response := httptest.NewRecorder()
		adminRoutes().ServeHTTP(response, httptest.NewRequest("GET", path, nil))
		if response.Code != http.StatusOK {
			t.Fatalf("%s answers %d: %s", path, response.Code, response.Body)
		}
		return strings.Contains(response.Body.String(), text)
	}
	if !answers("/metrics", "nearcache_requests_total{") {
		t.Error("the metrics lack the cache's requests")
	}
	redis.Kill()
	testutil.Eventually(t, "the probe reports the outage", func() bool { return answers("/readyz", `"ready":false`) })
	check(redis.Restart(t.Context()))
	testutil.Eventually(t, "the probe reports the recovery", func() bool { return answers("/readyz", `"ready":true`) })

	check(shutDown(new(http.Server), tracers))
	collector.Close()
	for _, text := range []string{"load orders", "shop"} {
		if !strings.Contains(spans.String(), text) {
			t.Errorf("after the shutdown, the collector lacks %q", text)
		}
	}
}
