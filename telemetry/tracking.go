package telemetry

import (
	"context"
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
)

// Fence records a caller's wait for a fence, which has just ended. In a sampled trace, the wait gets the span "fence".
func (t *Telemetry) Fence(ctx context.Context, took time.Duration, err error) {
	if t.Sampled(ctx) {
		options := append(slices.Clip(t.fences.spanStart), trace.WithTimestamp(time.Now().Add(-took)))
		wait := t.begin(ctx, t.fences, nil, options)
		wait.end(err, classify)
	}
	if h := t.instruments.fenceDuration; h.Enabled(ctx) {
		h.Record(ctx, took.Seconds(), t.fences.outcome(classify(err)).record...)
	}
}

// InvalidationLag records the time from a test write of this client (Options.Canary) until its invalidation arrived
// from server.
func (t *Telemetry) InvalidationLag(ctx context.Context, server Server, lag time.Duration) {
	if h := t.instruments.invalidationLag; h.Enabled(ctx) {
		h.Record(ctx, lag.Seconds(), t.lags.get(server, t.lagSeries).success.record...)
	}
}

func (t *Telemetry) lagSeries(server Server) *series {
	return newSeries(append([]attribute.KeyValue{t.nameAttr}, serverAttributes(server)...))
}
