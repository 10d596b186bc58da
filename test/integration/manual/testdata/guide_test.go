// TestGuide runs these tests beside guide.go and the Go blocks of the manual. The writing blocks run in badday.
package main

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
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

// configure applies the settings of some pages. The guide's config returns when the test ends.
func configure(t *testing.T, pages ...string) {
	original := config
	t.Cleanup(func() { config = original })
	for _, page := range pages {
		for _, set := range settings[page] {
			set()
		}
	}
}

func TestNewAcceptsEachPagesSettings(t *testing.T) {
	for page := range settings {
		t.Run(page, func(t *testing.T) {
			configure(t, page)
			client = newTestClient(t)
			if _, err := newUsers(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestNewAcceptsAllSettingsTogether(t *testing.T) {
	configure(t, slices.Collect(maps.Keys(settings))...)
	client = newTestClient(t)
	if _, err := newUsers(); err != nil {
		t.Error(err)
	}
}

func TestBatchOfMissingUsersIsCached(t *testing.T) {
	configure(t, "loaders", "expiry")
	if config.LoadMany == nil {
		t.Fatal("the page has not set LoadMany")
	}
	batches := 0
	config.LoadMany = func(context.Context, []int64) (map[int64]User, error) { // an empty database
		batches++
		return nil, nil
	}
	virtualtime.Test(t, func(t *testing.T) {
		client = newTestClient(t)
		users = must(newUsers())
		for range 3 {
			must(users.GetMany(t.Context(), []int64{1, 2}))
		}
	})
	if batches != 1 {
		t.Errorf("with NegativeTTL, three reads of missing users called LoadMany %d times, want once", batches)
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

func TestHandlerChecksTheID(t *testing.T) {
	t.Cleanup(func() { config.Load = loadUser })
	config.Load = func(_ context.Context, id int64) (User, error) {
		switch id {
		case 42:
			return User{ID: id}, nil
		case 7:
			return User{}, sql.ErrNoRows
		}
		return User{}, errors.New("the query has failed")
	}
	virtualtime.Test(t, func(t *testing.T) {
		client = newTestClient(t)
		users = must(newUsers())
		for id, want := range map[string]int{"42": 200, "042": 200, "7": 404, "": 404, strings.Repeat("1", 99): 404, "8": 503} {
			request, response := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
			request.SetPathValue("id", id)
			serveUser(response, request)
			if response.Code != want {
				t.Errorf("the ID %q gets %d, want %d", id, response.Code, want)
			}
		}
	})
}

// logOutOnSecondNode publishes on another bus, and then restores the guide's variables.
func logOutOnSecondNode(ctx context.Context, url string) {
	firstBus, firstTelemetry, firstLogouts := bus, busTelemetry, logouts
	check(openBus(must(clientOptions(url))))
	check(traceBus())
	check(announceLogout(ctx, "42"))
	check(errors.Join(bus.Close(ctx), busTelemetry.Close()))
	bus, busTelemetry, logouts = firstBus, firstTelemetry, firstLogouts
}

// The service starts while Redis is down, gets a message from a second node, survives an outage, and shuts down.
func TestWholeService(t *testing.T) {
	var spans strings.Builder
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		must(io.Copy(&spans, r.Body))
	}))
	defer collector.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.URL)
	t.Setenv("OTEL_SERVICE_NAME", "shop")
	var checks atomic.Int64
	var handledIn atomic.Value // the trace of closeSockets
	loadPage := func(context.Context, string) ([]Order, error) { return []Order{{"1"}}, nil }
	checkSessions = func(context.Context) { checks.Add(1) }
	closeSockets = func(ctx context.Context, _ string) error {
		handledIn.Store(trace.SpanContextFromContext(ctx).TraceID())
		return nil
	}
	redis := redistest.Start(t, redistest.Config{})
	url := "redis://" + redis.Addr()
	redis.Kill()
	check(startMetrics())
	check(start(t.Context(), "", url)) // the pool connects only for a query
	orders = must(newOrders(loadPage))
	check(openBus(must(clientOptions(url))))
	check(traceBus())
	go followLogouts()
	must(orders.Get(t.Context(), "7:1"))
	check(redis.Restart(t.Context()))
	testutil.Eventually(t, "the node has subscribed", func() bool { return checks.Load() > 0 })

	request, span := tracers.Tracer("guide").Start(t.Context(), "request")
	logOutOnSecondNode(request, url)
	testutil.Eventually(t, "the handler has run in the request's trace", func() bool {
		return handledIn.Load() == span.SpanContext().TraceID()
	})

	answers := func(path, text string) bool {
		response := httptest.NewRecorder()
		privateRoutes := adminRoutes()
		addProbes(ctx, privateRoutes)
		privateRoutes.ServeHTTP(response, httptest.NewRequest("GET", path, nil))
		if response.Code != http.StatusOK {
			t.Fatalf("%s answers %d: %s", path, response.Code, response.Body)
		}
		return strings.Contains(response.Body.String(), text)
	}
	if !answers("/metrics", "nearcache_requests_total{") {
		t.Error("the metrics lack the cache's requests")
	}
	if !answers("/nearcache?key=user:42", "user:42") {
		t.Error("the route for nearcache explain does not explain the key")
	}
	checks.Store(0)
	redis.Kill()
	testutil.Eventually(t, "the probe reports the outage", func() bool { return answers("/readyz", `"ready":false`) })
	check(redis.Restart(t.Context()))
	testutil.Eventually(t, "the probe reports the recovery", func() bool { return answers("/readyz", `"ready":true`) })
	testutil.Eventually(t, "the node has caught up after the gap", func() bool { return checks.Load() > 0 })

	check(errors.Join(bus.Close(t.Context()), shutDown(new(http.Server)), busTelemetry.Close()))
	if err := announceLogout(t.Context(), "42"); !errors.Is(err, broadcast.ErrClosed) {
		t.Errorf("after the shutdown, the bus returns %v", err)
	}
	collector.Close()
	for _, text := range []string{"load orders", "publish logouts", "process logouts", "shop"} {
		if !strings.Contains(spans.String(), text) {
			t.Errorf("after the shutdown, the collector lacks %q", text)
		}
	}
}
