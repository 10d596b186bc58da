package telemetry

import (
	"context"
	"slices"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.39.0"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
)

// series is what all operations of one kind share: the options of their spans and measurements, built once, because building
// them costs several allocations and more time than recording does.
type series struct {
	spanName   string
	spanStart  []trace.SpanStartOption
	attributes []attribute.KeyValue // of the measurements
	timed      []attribute.KeyValue // of the durations besides
	success    outcome
	failures   memo[failure, outcome]
}

// outcome holds the options of a measurement, for histograms and for counters.
type outcome struct {
	record []metric.RecordOption
	add    []metric.AddOption
}

// newSeries takes the attributes that measurements carry, and those that only durations carry.
func newSeries(attributes []attribute.KeyValue, timed ...attribute.KeyValue) *series {
	return &series{attributes: attributes, timed: timed, success: newOutcome(attributes, timed)}
}

// traced gives the operation a span, with the attributes of its measurements and further ones.
func (s *series) traced(name string, kind trace.SpanKind, more ...attribute.KeyValue) *series {
	s.spanName = validText(name)
	s.spanStart = []trace.SpanStartOption{trace.WithSpanKind(kind), trace.WithAttributes(validAttributes(s.attributes, s.timed, more)...)}
	return s
}

func newOutcome(attributes, timed []attribute.KeyValue) outcome {
	return outcome{
		record: []metric.RecordOption{measuredWith(attributes, timed)},
		add:    []metric.AddOption{measuredWith(attributes)},
	}
}

func measuredWith(lists ...[]attribute.KeyValue) metric.MeasurementOption {
	return metric.WithAttributeSet(attribute.NewSet(validAttributes(lists...)...))
}

func (s *series) outcome(f failure) outcome {
	if f == (failure{}) {
		return s.success
	}
	return s.failures.get(f, func(f failure) outcome {
		return newOutcome(slices.Concat(s.attributes, f.attributes()), s.timed)
	})
}

// operation is one span and one duration in the making.
type operation struct {
	ctx       context.Context // with the span: what is measured with it can be traced back to it by an exemplar
	span      trace.Span
	series    *series
	histogram metric.Float64Histogram // nil: the operation has no duration of its own
	start     time.Time               // zero: nobody reads the histogram
}

func (t *Telemetry) begin(
	ctx context.Context, s *series, histogram metric.Float64Histogram, options []trace.SpanStartOption,
) operation {
	return t.beginBefore(ctx, t.audience(), s, histogram, options)
}

// audience is who may see the span of an operation that begins.
type audience struct {
	provider trace.TracerProvider
	silent   bool // nobody
}

func (t *Telemetry) audience() audience {
	provider := otel.GetTracerProvider()
	return audience{provider, t.silence.holds(provider)}
}

// audienceWithin is audience for a step of a request, such as a command. A step starts no trace of its own, because
// shared and background work would then escape the sampling of the requests that cause it.
func (t *Telemetry) audienceWithin(ctx context.Context) audience {
	a := t.audience()
	a.silent = a.silent || !trace.SpanContextFromContext(ctx).IsValid()
	return a
}

// Sampled reports whether ctx belongs to a sampled trace.
func (t *Telemetry) Sampled(ctx context.Context) bool {
	return !t.audience().silent && trace.SpanContextFromContext(ctx).IsSampled()
}

// beginBefore is begin for the most frequent operations, which do not even look for their series if nobody is there.
func (t *Telemetry) beginBefore(
	ctx context.Context, a audience, s *series, histogram metric.Float64Histogram, options []trace.SpanStartOption,
) operation {
	o := operation{series: s, histogram: histogram, ctx: ctx, span: noop.Span{}}
	if !a.silent {
		o.ctx, o.span = t.tracer.Start(ctx, s.spanName, options...)
		declined := !o.span.SpanContext().IsValid() && (t.hasProvider || !isPlaceholder(a.provider))
		if !declined { // a provider that declines one span may want the next
			t.silence.learn(a.provider, o.span)
		}
	}
	if histogram != nil && histogram.Enabled(o.ctx) {
		o.start = time.Now()
	}
	return o
}

// set adds attributes to the span, if somebody records it.
func (o *operation) set(attributes ...attribute.KeyValue) {
	if o.span.IsRecording() {
		o.span.SetAttributes(validAttributes(attributes)...)
	}
}

// end records the outcome. The error is classified only if somebody gets to see it.
func (o *operation) end(err error, classify func(error) failure) {
	timed, recording := !o.start.IsZero(), o.span.IsRecording()
	if timed || recording {
		f := classify(err)
		if timed {
			o.histogram.Record(o.ctx, time.Since(o.start).Seconds(), o.series.outcome(f).record...)
		}
		if recording && f != (failure{}) {
			o.span.SetStatus(codes.Error, validText(f.kind))
			o.set(f.attributes()...)
		}
	}
	o.span.End()
}

// count adds messages to a counter under the operation's series.
func (o *operation) count(counter metric.Int64Counter, messages int64, err error) {
	if counter.Enabled(o.ctx) {
		counter.Add(o.ctx, messages, o.series.outcome(classify(err)).add...)
	}
}

// failure is the class of an error: all that is recorded of it, since its text may hold keys.
type failure struct {
	kind   string // error.type
	status string // db.response.status_code, if a server sent the error
}

func (f failure) attributes() []attribute.KeyValue {
	attributes := []attribute.KeyValue{semconv.ErrorTypeKey.String(f.kind)}
	if f.status != "" {
		attributes = append(attributes, semconv.DBResponseStatusCode(f.status))
	}
	return attributes
}
