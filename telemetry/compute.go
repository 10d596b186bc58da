package telemetry

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
)

const (
	inputCountKey = attribute.Key("nearcache.input.count")
	keptKey       = attribute.Key("nearcache.kept")
)

// Compute records one computation of a derived value. Call [Compute.End] when the computation ends.
type Compute struct {
	operation
	unkept metric.Int64Counter
}

// StartCompute starts the span "compute {cache}", and starts to time the computation. Pass the returned context to the
// computation's reads.
func (t *Telemetry) StartCompute(ctx context.Context, cache string) (context.Context, Compute) {
	s := t.computes.get(cache, func(cache string) *series {
		return t.cacheSeries(cache).traced("compute "+cache, trace.SpanKindInternal)
	})
	c := Compute{t.begin(ctx, s, t.instruments.computeDuration, s.spanStart), t.instruments.computeUnkept}
	return c.ctx, c
}

// End records the number of inputs, whether L1 caches the result, and the outcome. For a not-found result, pass a nil
// error.
func (c Compute) End(inputs int, kept bool, err error) {
	c.set(inputCountKey.Int(inputs), keptKey.Bool(kept))
	if !kept && err == nil {
		c.count(c.unkept, 1, nil)
	}
	c.end(err, classify)
}
