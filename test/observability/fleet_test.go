package observability

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"regexp"
	"sync"
	"testing"
	"time"

	prometheusclient "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/exporters/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const prefix = "nearcache-observability:"

// A fleet is two nodes that share one Prometheus exporter. Its options and its traffic are those of the example.
type fleet struct {
	nodes   []*node
	metrics http.Handler
}

type node struct {
	client   *nearcache.Client
	airports *nearcache.Cache[string]
}

// startFleet opens a fleet on the server, and closes it when the test ends.
func startFleet(t *testing.T, server *redistest.Server) *fleet {
	t.Helper()
	registry := prometheusclient.NewRegistry()
	exporter, err := prometheus.New(prometheus.WithRegisterer(registry), prometheus.WithoutScopeInfo())
	check(t, err)
	meter := sdkmetric.NewMeterProvider(sdkmetric.WithReader(exporter))
	closeAtCleanup(t, meter.Shutdown)
	tracer := sdktrace.NewTracerProvider() // sampled spans add exemplars to the metrics
	closeAtCleanup(t, tracer.Shutdown)

	f := &fleet{metrics: promhttp.HandlerFor(registry, promhttp.HandlerOpts{EnableOpenMetrics: true})}
	for _, name := range []string{"node-1", "node-2"} {
		client, err := nearcache.Open(t.Context(), nearcache.Options{
			Redis:          server.ClientOption(),
			Prefixes:       []string{prefix},
			Name:           name,
			MeterProvider:  meter,
			TracerProvider: tracer,
			Logger:         slog.New(slog.NewTextHandler(t.Output(), nil)).With("node", name),
			Canary:         time.Second,
			Verify:         nearcache.Verify{SampleRate: 0.01},
			RemoteTimeout:  5 * time.Second, // the machine may be busy
		})
		check(t, err)
		closeAtCleanup(t, client.Close)
		airports, err := nearcache.New(client, nearcache.Config[string]{
			Name:        "airports",
			Prefix:      prefix + "airport:",
			NegativeTTL: 10 * time.Second,
			Load:        loadAirport,
		})
		check(t, err)
		f.nodes = append(f.nodes, &node{client: client, airports: airports})
	}
	return f
}

func closeAtCleanup(t *testing.T, closeIt func(context.Context) error) {
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		check(t, closeIt(ctx))
	})
}

const airportCount = 26 * 26

// airportCode returns the nth of the codes AAA to AZZ.
func airportCode(n uint64) string { return string([]byte{'A', 'A' + byte(n/26), 'A' + byte(n%26)}) }

var validCode = regexp.MustCompile(`^[A-Z]{3}$`)

func airportName(code string) string { return code + " airport" }

// loadAirport stands for a query that takes 8 ms. Every code of three letters exists.
func loadAirport(ctx context.Context, code string) (string, error) {
	pause(ctx, 8*time.Millisecond)
	if err := ctx.Err(); err != nil {
		return "", err
	}
	if !validCode.MatchString(code) {
		return "", nearcache.ErrNotFound
	}
	return airportName(code), nil
}

// work reads and writes on all nodes until ctx ends.
func (f *fleet) work(ctx context.Context) {
	var all sync.WaitGroup
	for _, n := range f.nodes {
		for range 2 {
			all.Go(func() { n.read(ctx) })
		}
		all.Go(func() { n.write(ctx) })
	}
	all.Wait()
}

// read mostly gets popular airports. It mixes in missing keys, batches and fresh reads.
func (n *node) read(ctx context.Context) {
	zipf := rand.NewZipf(rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())), 1.2, 1, airportCount-1)
	popular := func() string { return airportCode(zipf.Uint64()) }
	for i := 0; ctx.Err() == nil; i++ {
		switch {
		case i%500 == 0:
			_, _ = n.airports.Get(ctx, "---")
		case i%200 == 0:
			_, _ = n.airports.GetMany(ctx, []string{popular(), popular(), popular()})
		case i%100 == 0:
			_, _ = n.airports.Get(ctx, popular(), nearcache.Fresh())
		default:
			_, _ = n.airports.Get(ctx, popular())
		}
		pause(ctx, time.Millisecond)
	}
}

// write sets and deletes the 20 most popular airports.
func (n *node) write(ctx context.Context) {
	for ctx.Err() == nil {
		code := airportCode(rand.Uint64N(20))
		if rand.IntN(2) == 0 {
			_ = n.airports.Set(ctx, code, airportName(code))
		} else {
			_ = n.airports.Delete(ctx, code)
		}
		pause(ctx, 100*time.Millisecond)
	}
}

// pause paces the traffic. No check depends on its duration.
func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
