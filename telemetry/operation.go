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

// A series holds the span and measurement options that all operations of one kind share, such as the loads of one
// cache. They are built once, because building them costs several allocations and more time than recording does.
type series struct {
	spanName   string
	spanStart  []trace.SpanStartOption
	attributes []attribute.KeyValue // on every measurement
	timed      []attribute.KeyValue // on duration histograms only
	success    outcome
	failures   memo[failure, outcome]
}

// An outcome holds the prebuilt measurement options for one result of an operation: success, or one error type.
type outcome struct {
	record []metric.RecordOption
	add    []metric.AddOption
}

// newSeries builds a series. attributes go on every measurement, and timed only on duration histograms.
func newSeries(attributes []attribute.KeyValue, timed ...attribute.KeyValue) *series {
	return &series{attributes: attributes, timed: timed, success: newOutcome(attributes, timed)}
}

// traced sets the name and kind of the series' spans. The spans get the attributes of the measurements, plus more.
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

// An operation is a running read, load, command or message. It holds the span and the start time until end records
// them.
type operation struct {
	ctx       context.Context // carries the span, so that exemplars link the measurements to it
	span      trace.Span
	series    *series
	histogram metric.Float64Histogram // records the duration; nil if the operation is not timed
	start     time.Time               // zero if the histogram is nil or disabled
}

func (t *Telemetry) begin(
	ctx context.Context, s *series, histogram metric.Float64Histogram, options []trace.SpanStartOption,
) operation {
	return t.beginBefore(ctx, t.audience(), s, histogram, options)
}

// An audience says whether a new operation needs a span, and under which global TracerProvider that was decided.
type audience struct {
	provider trace.TracerProvider
	silent   bool // start no span, because nothing would record it
}

func (t *Telemetry) audience() audience {
	provider := otel.GetTracerProvider()
	return audience{provider, t.silence.holds(provider)}
}

// audienceWithin decides whether a step of a request, such as a Redis command, needs a span. A step gets a span only if
// ctx has one. Otherwise shared and background work would start its own traces, and escape the sampling of the requests
// that cause it.
func (t *Telemetry) audienceWithin(ctx context.Context) audience {
	a := t.audience()
	a.silent = a.silent || !trace.SpanContextFromContext(ctx).IsValid()
	return a
}

// Sampled reports whether ctx belongs to a sampled trace.
func (t *Telemetry) Sampled(ctx context.Context) bool {
	return !t.audience().silent && trace.SpanContextFromContext(ctx).IsSampled()
}

// beginBefore starts an operation: its span, unless a.silent is set, and its timer, if the histogram is enabled. Unlike
// begin, it lets the caller decide whether a span is needed. So hot paths can decide that first, and skip the lookup of
// the series.
func (t *Telemetry) beginBefore(
	ctx context.Context, a audience, s *series, histogram metric.Float64Histogram, options []trace.SpanStartOption,
) operation {
	o := operation{series: s, histogram: histogram, ctx: ctx, span: noop.Span{}}
	if !a.silent {
		o.ctx, o.span = t.tracer.Start(ctx, s.spanName, options...)
		declined := !o.span.SpanContext().IsValid() && (t.hasProvider || !isPlaceholder(a.provider))
		if !declined { // a real provider may skip one span and record the next, so do not conclude that tracing is off
			t.silence.learn(a.provider, o.span)
		}
	}
	if histogram != nil && histogram.Enabled(o.ctx) {
		o.start = time.Now()
	}
	return o
}

// set adds attributes to the span, if the span is recording.
func (o *operation) set(attributes ...attribute.KeyValue) {
	if o.span.IsRecording() {
		o.span.SetAttributes(validAttributes(attributes)...)
	}
}

// end records the duration and the error, and ends the span. It classifies the error only if a metric or the span needs
// that.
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

// A failure is the class of an error. Only the class is recorded, because an error's text may contain keys.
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
