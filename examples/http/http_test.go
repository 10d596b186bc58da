package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

// A node is one run of the program.
type node struct {
	API, Admin string       // URLs, from its log
	signal     func()       // as SIGTERM does
	wait       func() error // returns what run has returned
}

// A startLog passes on the log line that has a node's URLs.
type startLog chan []byte

func (l startLog) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(`"msg":"serving"`)) {
		l <- bytes.Clone(line)
	}
	return len(line), nil
}

func testConfig(redis *redistest.Server) config {
	return config{
		redis: redis.ClientOption(), redisTimeout: 5 * time.Second, httpAddr: "127.0.0.1:0", adminAddr: "127.0.0.1:0",
	}
}

func serve(t *testing.T, cfg config, db database) *node {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	started, result := make(startLog, 1), make(chan error, 1)
	logger := slog.New(slog.NewJSONHandler(io.MultiWriter(t.Output(), started), nil))
	go func() { result <- run(ctx, cfg, db, logger) }()
	n := &node{signal: cancel, wait: sync.OnceValue(func() error { return <-result })}
	select {
	case err := <-result:
		t.Fatalf("the service ended before it served: %v", err)
	case line := <-started:
		testutil.Check(t, json.Unmarshal(line, n))
	}
	t.Cleanup(func() {
		n.signal()
		testutil.Check(t, n.wait())
	})
	return n
}

// A curl is a client of the service.
type curl struct {
	t      *testing.T
	client *http.Client
}

func newCurl(t *testing.T) curl {
	client := &http.Client{Transport: &http.Transport{}}
	t.Cleanup(client.CloseIdleConnections)
	return curl{t, client}
}

// do sends a request, checks the status and decodes the answer into result unless that is nil.
func (c curl) do(method, url, body string, status int, result any, header ...string) http.Header {
	c.t.Helper()
	response, answer := c.send(method, url, body, header...)
	if response.StatusCode != status {
		c.t.Fatalf("%s %s: %s, want %d: %s", method, url, response.Status, status, answer)
	}
	if result != nil {
		if err := json.Unmarshal(answer, result); err != nil {
			c.t.Fatalf("%s %s: %v: %s", method, url, err, answer)
		}
	}
	return response.Header
}

func (c curl) send(method, url, body string, header ...string) (*http.Response, []byte) {
	c.t.Helper()
	request, err := http.NewRequestWithContext(c.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	response, err := c.client.Do(request)
	if err != nil {
		c.t.Fatal(err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		c.t.Fatal(err)
	}
	return response, answer
}

func TestService(t *testing.T) {
	redis := redistest.Start(t, redistest.Config{})
	db := fileDatabase{t.TempDir()}
	first, second := serve(t, testConfig(redis), db), serve(t, testConfig(redis), db)
	a, b := first.API, second.API
	c := newCurl(t)

	var airport Airport
	header := c.do("GET", a+"/airports/SIN", "", 200, &airport)
	if airport.City != "Singapore" || !strings.HasPrefix(header.Get("Server-Timing"), "cache;dur=") {
		t.Errorf("GET SIN = %+v, Server-Timing %q", airport, header.Get("Server-Timing"))
	}
	testutil.Eventually(t, "L1 answers", func() bool {
		c.do("GET", a+"/airports/sin", "", 200, nil)
		var stats nearcache.Stats
		c.do("GET", first.Admin+"/stats", "", 200, &stats)
		return stats.Caches["airports"].LocalHits > 0
	})
	c.do("GET", b+"/airports/SIN", "", 200, nil)

	airport.Name = "Changi"
	body, err := json.Marshal(airport)
	if err != nil {
		t.Fatal(err)
	}
	c.do("PUT", b+"/airports/SIN", string(body), 200, nil)
	var got Airport
	if c.do("GET", b+"/airports/SIN", "", 200, &got); got != airport {
		t.Errorf("the node that wrote returns %+v", got)
	}
	if c.do("GET", a+"/airports/SIN", "", 200, &got, "Cache-Control", "no-cache"); got != airport {
		t.Errorf("another node returns %+v to one who wants it fresh", got)
	}
	if c.do("GET", a+"/airports/SIN", "", 200, &got); got != airport {
		t.Errorf("and %+v after that", got)
	}

	// An airport that does not exist yet: all nodes remember that, and forget it when it is made.
	for _, node := range []string{a, b} {
		c.do("GET", node+"/airports/QQQ", "", 404, nil)
	}
	c.do("PUT", a+"/airports/QQQ", `{"name":"Nowhere"}`, 200, nil)
	if c.do("GET", b+"/airports/QQQ", "", 200, &got, "Cache-Control", "no-cache"); got.Name != "Nowhere" {
		t.Errorf("a new airport = %+v", got)
	}

	for _, bad := range []struct{ method, path, body string }{
		{"GET", "/airports/SING", ""},
		{"GET", "/airports/S%00N", ""},
		{"PUT", "/airports/SIN", "not JSON"},
		{"PUT", "/airports/SIN", `{"runways":2}`},
		{"PUT", "/airports/SIN", `{"iata":"JFK"}`},
		{"PUT", "/airports/SIN", `{"name":"` + strings.Repeat("x", 64<<10) + `"}`}, // just too long: a long unread rest would reset the connection
	} {
		c.do(bad.method, a+bad.path, bad.body, 400, nil)
	}
	c.do("GET", a+"/airports/SIN", "", 200, &got)
	if got != airport {
		t.Errorf("a bad request changed the airport: %+v", got)
	}
}

func TestServiceWithoutRedis(t *testing.T) {
	redis := redistest.Start(t, redistest.Config{})
	redis.Kill()
	n := serve(t, testConfig(redis), fileDatabase{t.TempDir()})
	c := newCurl(t)
	awaitReady := func(ready bool) {
		testutil.Eventually(t, "the probe shows the state of Redis", func() bool {
			var health struct{ Ready bool }
			c.do("GET", n.Admin+"/readyz", "", 200, &health)
			return health.Ready == ready
		})
	}

	for _, outage := range []string{"at the start", "later"} {
		redis.Kill()
		awaitReady(false)
		c.do("GET", n.Admin+"/livez", "", 200, nil)
		c.do("PUT", n.API+"/airports/SIN", `{"name":"`+outage+`"}`, 202, nil)
		var airport Airport
		c.do("GET", n.API+"/airports/SIN", "", 200, &airport)
		if airport.Name != outage {
			t.Errorf("in an outage %s, SIN = %+v", outage, airport)
		}

		testutil.Check(t, redis.Restart(t.Context()))
		awaitReady(true)
		testutil.Eventually(t, "Redis accepts invalidations", func() bool {
			response, _ := c.send("PUT", n.API+"/airports/SIN", `{"name":"Changi"}`)
			return response.StatusCode == http.StatusOK
		})
	}
}

// A hookedDatabase calls a function after each commit, and returns its error.
type hookedDatabase struct {
	fileDatabase
	committed func() error
}

func (db hookedDatabase) save(ctx context.Context, airport Airport) error {
	return errors.Join(db.fileDatabase.save(ctx, airport), db.committed())
}

func TestFailedSaveInvalidates(t *testing.T) {
	db := hookedDatabase{fileDatabase{t.TempDir()}, func() error { return io.ErrUnexpectedEOF }}
	url := serve(t, testConfig(redistest.Start(t, redistest.Config{})), db).API + "/airports/SIN"
	c := newCurl(t)
	c.do("GET", url, "", 200, nil)
	header := c.do("PUT", url, `{"name":"Changi"}`, 503, nil)
	var airport Airport
	c.do("GET", url, "", 200, &airport)
	if airport.Name != "Changi" || header.Get("Retry-After") == "" {
		t.Errorf("SIN = %+v after a response with %v", airport, header)
	}
}

// A busyDatabase has no connection for a save.
type busyDatabase struct{ fileDatabase }

func (busyDatabase) save(context.Context, Airport) error {
	return errors.Join(errNoConnection, context.DeadlineExceeded)
}

func TestSaveWithoutAConnectionInvalidatesNothing(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		db := busyDatabase{fileDatabase{t.TempDir()}}
		client := nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{})
		airports, err := newAirportCache(client, db)
		testutil.Check(t, err)
		testutil.Check(t, airports.Set(t.Context(), "SIN", Airport{Name: "cached"}))

		routes := &api{airports: airports, database: db, logger: slog.New(slog.DiscardHandler)}
		put := httptest.NewRequestWithContext(t.Context(), "PUT", "/airports/SIN", strings.NewReader(`{"name":"Changi"}`))
		response := httptest.NewRecorder()
		routes.handler().ServeHTTP(response, put)
		if got, err := airports.Get(t.Context(), "SIN"); got.Name != "cached" || response.Code < 500 {
			t.Errorf("SIN = %+v, %v after the status %d", got, err, response.Code)
		}
	})
}

// A lateDatabase returns when the request is cancelled, and leaves the commit to the test.
type lateDatabase struct {
	fileDatabase
	hangUp func()
}

func (db lateDatabase) save(ctx context.Context, _ Airport) error {
	db.hangUp()
	<-ctx.Done()
	return ctx.Err()
}

func TestLateCommitInvalidates(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		request, hangUp := context.WithCancel(t.Context())
		defer hangUp()
		db := lateDatabase{fileDatabase{t.TempDir()}, hangUp}
		client := nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{})
		airports, err := newAirportCache(client, db)
		testutil.Check(t, err)
		wantName := func(want string) {
			t.Helper()
			if got, err := airports.Get(t.Context(), "SIN"); got.Name != want {
				t.Errorf("SIN = %+v, %v; want the name %q", got, err, want)
			}
		}

		routes := &api{airports: airports, database: db, logger: slog.New(slog.DiscardHandler)}
		put := httptest.NewRequestWithContext(request, "PUT", "/airports/SIN", strings.NewReader(`{"name":"Changi"}`))
		routes.handler().ServeHTTP(httptest.NewRecorder(), put)
		synctest.Wait()
		wantName("Singapore Changi")
		testutil.Check(t, db.fileDatabase.save(t.Context(), Airport{IATA: "SIN", Name: "Changi"}))
		time.Sleep(2 * time.Second)
		wantName("Changi")
	})
}

// A request that has committed can still invalidate after the signal.
func TestGracefulEnd(t *testing.T) {
	committed := make(chan struct{})
	held, release := context.WithCancel(t.Context())
	db := hookedDatabase{fileDatabase{t.TempDir()}, func() error {
		close(committed)
		<-held.Done()
		return nil
	}}
	n := serve(t, testConfig(redistest.Start(t, redistest.Config{})), db)
	c := newCurl(t)
	var request sync.WaitGroup
	defer request.Wait()
	defer release()
	request.Go(func() { c.do("PUT", n.API+"/airports/SIN", "{}", 200, nil) })

	<-committed
	n.signal()
	c.do("GET", n.Admin+"/readyz", "", 503, nil)
	c.do("GET", n.Admin+"/livez", "", 200, nil)
}

func TestTelemetry(t *testing.T) {
	var spans bytes.Buffer
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = spans.ReadFrom(r.Body)
	}))
	defer collector.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", collector.URL)
	cfg := testConfig(redistest.Start(t, redistest.Config{}))
	cfg.exportTraces = true
	n := serve(t, cfg, fileDatabase{t.TempDir()})
	c := newCurl(t)

	c.do("GET", n.API+"/airports/SIN", "", 200, nil)
	c.do("GET", n.Admin+"/nearcache?cache=airports&key=SIN", "", 200, nil)
	c.do("GET", n.API+"/nearcache", "", 404, nil)
	_, metrics := c.send("GET", n.Admin+"/metrics", "")
	if !bytes.Contains(metrics, []byte("nearcache_requests_total{")) {
		t.Errorf("the metrics lack the cache's requests:\n%s", metrics)
	}

	n.signal()
	testutil.Check(t, n.wait())
	collector.Close()
	for _, name := range []string{"GET /airports/{code}", "load airports", "service.instance.id"} {
		if !strings.Contains(spans.String(), name) {
			t.Errorf("after the shutdown, the collector lacks %q", name)
		}
	}
}

func TestInvalidConfiguration(t *testing.T) {
	for variable, value := range map[string]string{
		"REDIS_ADDR": "redis://user:secret@host:port", "REDIS_TIMEOUT": "1", "DRAIN_DELAY": "soon",
	} {
		env := map[string]string{variable: value}
		_, err := readConfig(func(name string) string { return env[name] })
		if err == nil || !strings.Contains(err.Error(), variable) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s=%s: %v", variable, value, err)
		}
	}
}
