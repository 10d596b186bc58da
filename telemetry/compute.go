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

// Compute is a running computation of a derived value; [Compute.End] it.
type Compute struct {
	operation
	unkept metric.Int64Counter
}

// StartCompute begins the span "compute {cache}" and the computation's duration. Pass the returned context to its reads.
func (t *Telemetry) StartCompute(ctx context.Context, cache string) (context.Context, Compute) {
	s := t.computes.get(cache, func(cache string) *series {
		return t.cacheSeries(cache).traced("compute "+cache, trace.SpanKindInternal)
	})
	c := Compute{t.begin(ctx, s, t.instruments.computeDuration, s.spanStart), t.instruments.computeUnkept}
	return c.ctx, c
}

// End records the number of inputs, whether L1 keeps the result, and the outcome. For an absent value, pass a nil error.
func (c Compute) End(inputs int, kept bool, err error) {
	c.set(inputCountKey.Int(inputs), keptKey.Bool(kept))
	if !kept && err == nil {
		c.count(c.unkept, 1, nil)
	}
	c.end(err, classify)
}
