package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	otelprometheus "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/propagation"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

const serviceName = "airports"

// telemetry is the OpenTelemetry SDK. Prometheus scrapes the metrics, and traces go to a collector over OTLP.
// The usual variables apply, such as OTEL_SERVICE_NAME and OTEL_TRACES_SAMPLER.
type telemetry struct {
	meters     *sdkmetric.MeterProvider
	tracers    *sdktrace.TracerProvider
	propagator propagation.TraceContext
	registry   *prometheus.Registry
}

func newTelemetry(ctx context.Context, exportTraces bool) (*telemetry, error) {
	node, err := resource.New(ctx,
		resource.WithAttributes(
			attribute.String("service.name", serviceName),
			attribute.String("service.instance.id", rand.Text()), // tells the nodes apart
		),
		resource.WithFromEnv(),
	)
	if err != nil {
		return nil, fmt.Errorf("describing the node: %w", err)
	}
	registry := prometheus.NewRegistry()
	reader, err := otelprometheus.New(otelprometheus.WithRegisterer(registry), otelprometheus.WithoutScopeInfo())
	if err != nil {
		return nil, fmt.Errorf("exporting metrics: %w", err)
	}
	spans := sdktrace.WithSampler(sdktrace.NeverSample())
	if exportTraces {
		exporter, err := otlptracehttp.New(ctx)
		if err != nil {
			return nil, fmt.Errorf("exporting traces: %w", err)
		}
		spans = sdktrace.WithBatcher(exporter)
	}
	return &telemetry{
		meters:   sdkmetric.NewMeterProvider(sdkmetric.WithResource(node), sdkmetric.WithReader(reader)),
		tracers:  sdktrace.NewTracerProvider(sdktrace.WithResource(node), spans),
		registry: registry,
	}, nil
}

func (t *telemetry) metricsHandler() http.Handler {
	return promhttp.HandlerFor(t.registry, promhttp.HandlerOpts{EnableOpenMetrics: true})
}

// traced gives each request a span, which becomes the parent of the cache's spans. otelhttp can take its place.
func (t *telemetry) traced(mux *http.ServeMux) http.Handler {
	tracer := t.tracers.Tracer(serviceName)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, route := mux.Handler(r)
		ctx := t.propagator.Extract(r.Context(), propagation.HeaderCarrier(r.Header))
		ctx, span := tracer.Start(ctx, cmp.Or(route, "HTTP"), trace.WithSpanKind(trace.SpanKindServer))
		defer span.End()
		mux.ServeHTTP(w, r.WithContext(ctx))
	})
}

// shutdown sends the remaining spans.
func (t *telemetry) shutdown(ctx context.Context) error {
	return errors.Join(t.tracers.Shutdown(ctx), t.meters.Shutdown(ctx))
}
