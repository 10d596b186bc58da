package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	metricscollector "go.opentelemetry.io/proto/otlp/collector/metrics/v1"
	tracecollector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Jaeger accepts traces, and answers 404 for metrics.
func TestOTLPReceiverOfTracesOnly(t *testing.T) {
	received := &collector{metrics: map[string]bool{}, spans: map[string]bool{}}
	mux := http.NewServeMux()
	mux.Handle("/v1/traces", received)
	viewer := httptest.NewServer(mux)
	defer viewer.Close()
	server := redistest.Start(t, redistest.Config{})
	o := options{listen: "localhost:0", otlp: viewer.URL, redis: server.Addr(), duration: time.Millisecond}
	logger := slog.New(slog.NewTextHandler(t.Output(), nil))

	var out strings.Builder
	check(t, run(t.Context(), o, &out, logger))
	if !strings.Contains(out.String(), "only traces") {
		t.Errorf("the output does not say that no metrics are sent:\n%s", &out)
	}
	received.mu.Lock()
	if !received.spans["load airports"] {
		t.Errorf("the receiver has no span of a load: %v", received.spans)
	}
	received.mu.Unlock()

	o.otlp += "/wrong"
	if err := run(t.Context(), o, &out, logger); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("with a URL that accepts nothing: %v, want a 404", err)
	}
}

// binaryError has a class that is not UTF-8.
type binaryError struct{ error }

func (binaryError) ErrorType() string { return "class\xff" }

// OTLP encodes only UTF-8, and its exporters drop a whole batch for one other string. Here every text of the user has such a byte.
func TestOTLPExportsBinaryNames(t *testing.T) {
	received := &collector{metrics: map[string]bool{}, spans: map[string]bool{}}
	otlp := httptest.NewServer(received)
	defer otlp.Close()
	ctx := t.Context()
	p, err := newProviders(ctx, otlp.URL)
	check(t, err)
	bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport(), Origin: "origin\xff"})
	check(t, err)
	client, err := nearcache.Open(ctx, nearcache.Options{
		Bus: bus, Name: "client\xff", TraceKeys: true, TracerProvider: p.tracer, MeterProvider: p.meter, Propagator: p.propagator,
	})
	check(t, err)
	failure := binaryError{errors.New("the source is down")}
	cache, err := nearcache.New(client, nearcache.Config[string]{
		Name: "caché\xff", Prefix: "item:", Load: func(context.Context, string) (string, error) { return "", failure },
	})
	check(t, err)
	if _, err := cache.Get(ctx, "\x9f\x1c\xe2"); !errors.Is(err, failure) {
		t.Errorf("Get: %v", err)
	}
	handled := make(chan struct{})
	subscription, err := bus.Subscribe(ctx, "topic\xfe", broadcast.Handler{Message: func(context.Context, broadcast.Message) error {
		close(handled)
		return failure
	}}, broadcast.ReceiveOwn())
	check(t, err)
	check(t, bus.Publish(ctx, broadcast.Message{Topic: "topic\xfe"}))
	<-handled
	check(t, subscription.Close(ctx))
	check(t, p.meter.ForceFlush(ctx)) // while the client's series are registered
	check(t, errors.Join(client.Close(ctx), bus.Close(ctx), p.shutdown(ctx)))

	received.mu.Lock()
	defer received.mu.Unlock()
	for _, name := range []string{`get caché\xff`, `load caché\xff`, `publish topic\xfe`, `process topic\xfe`} {
		if !received.spans[name] {
			t.Errorf("the collector has no span %s: %v", name, received.spans)
		}
	}
	for _, name := range []string{"nearcache.requests", "nearcache.load.duration", "messaging.client.sent.messages"} {
		if !received.metrics[name] {
			t.Errorf("the collector has no metric %s", name)
		}
	}
}

// collector is an OTLP receiver.
type collector struct {
	mu      sync.Mutex
	metrics map[string]bool
	spans   map[string]bool
}

func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch r.URL.Path {
	case "/v1/metrics":
		var request metricscollector.ExportMetricsServiceRequest
		if err = proto.Unmarshal(body, &request); err == nil {
			for _, resource := range request.ResourceMetrics {
				for _, scope := range resource.ScopeMetrics {
					for _, metric := range scope.Metrics {
						c.metrics[metric.Name] = true
					}
				}
			}
		}
	case "/v1/traces":
		var request tracecollector.ExportTraceServiceRequest
		if err = proto.Unmarshal(body, &request); err == nil {
			for _, resource := range request.ResourceSpans {
				for _, scope := range resource.ScopeSpans {
					for _, span := range scope.Spans {
						c.spans[span.Name] = true
					}
				}
			}
		}
	default:
		http.NotFound(w, r)
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}
