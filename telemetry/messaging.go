package telemetry

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.39.0"
	"go.opentelemetry.io/otel/trace"
)

// Destination names a broker and a topic: messaging.system and messaging.destination.name. Each pair creates its own
// metric series, so a topic must not contain unbounded data such as a user ID.
type Destination struct {
	System string // "redis", "kafka", "rabbitmq", …
	Topic  string
}

// Publish records one send to the bus. Call [Publish.End] when the send has succeeded or failed.
type Publish struct {
	operation
	t        *Telemetry
	messages int64
}

// StartPublish begins the span "publish {topic}" of a send of count messages, usually one.
func (t *Telemetry) StartPublish(ctx context.Context, to Destination, count int) (context.Context, Publish) {
	s := t.publishes.get(to, t.publishSeries)
	p := Publish{operation: t.begin(ctx, s, t.instruments.publishDuration, s.spanStart), t: t, messages: int64(count)}
	if count > 1 {
		p.set(semconv.MessagingBatchMessageCount(count))
	}
	return p.ctx, p
}

// Inject writes the span's context and the baggage into a message's headers, which must not be nil.
func (p Publish) Inject(headers map[string]string) {
	p.t.propagator.Inject(p.ctx, propagation.MapCarrier(headers))
}

// Headers returns a message's own headers plus the trace headers of [Publish.Inject]. It does not modify own. Trace
// headers must not make a message too large to send. So Headers drops them until fits accepts the result: the longest
// first, and traceparent last. It counts each dropped header in nearcache.bus.headers.dropped.
func (p Publish) Headers(own map[string]string, fits func(headers map[string]string) bool) map[string]string {
	if !trace.SpanContextFromContext(p.ctx).IsValid() && baggage.FromContext(p.ctx).Len() == 0 {
		return own
	}
	traced := make(map[string]string)
	for p.Inject(traced); len(traced) > 0; {
		all := make(map[string]string, len(own)+len(traced))
		maps.Copy(all, own)
		maps.Copy(all, traced)
		if fits(all) {
			return all
		}
		delete(traced, mostDispensable(traced))
		p.count(p.t.instruments.droppedHeaders, 1, nil)
	}
	return own
}

func mostDispensable(headers map[string]string) string {
	rank := func(name string) int {
		if name == "traceparent" {
			return -1
		}
		return len(headers[name])
	}
	return slices.MaxFunc(slices.Sorted(maps.Keys(headers)), func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
}

// Recording reports whether the span is recording. If not, callers can skip computing its attributes.
func (p Publish) Recording() bool { return p.span.IsRecording() }

// SetServer notes the broker on the span, unless its address is empty.
func (p Publish) SetServer(broker Server) { p.setServer(broker) }

// SetMessage notes the message's ID and the size of its payload, in bytes, on the span.
func (p Publish) SetMessage(id string, size int) { p.setMessage(id, size) }

// End records the outcome and counts the messages, as sent or, with an error, as failed.
func (p Publish) End(err error) {
	p.count(p.t.instruments.sentMessages, p.messages, err)
	p.end(err, classify)
}

// Process records the handling of one received message. Call [Process.End] when the handler returns.
type Process struct {
	operation
	t *Telemetry
}

// StartProcess starts the span "process {topic}" for a received message. headers are the message's headers, and may be
// nil. The returned context carries the publisher's baggage.
func (t *Telemetry) StartProcess(
	ctx context.Context, from Destination, headers map[string]string,
) (context.Context, Process) {
	s := t.processes.get(from, t.processSeries)
	a, options := t.audience(), s.spanStart
	if len(headers) > 0 {
		ctx = t.propagator.Extract(ctx, propagation.MapCarrier(headers))
		if publisher := trace.SpanContextFromContext(ctx); publisher.IsRemote() && !t.processAsChild {
			options = withLinks(options, []trace.SpanContext{publisher})
			// Start no span for a message that its publisher did not sample. Each node would otherwise sample it anew.
			a.silent = a.silent || !publisher.IsSampled()
		}
	}
	p := Process{operation: t.beginBefore(ctx, a, s, t.instruments.processDuration, options), t: t}
	return p.ctx, p
}

// Recording reports whether the span is recording. If not, callers can skip computing its attributes.
func (p Process) Recording() bool { return p.span.IsRecording() }

// SetMessage notes the message's ID and the size of its payload, in bytes, on the span.
func (p Process) SetMessage(id string, size int) { p.setMessage(id, size) }

// SetServer notes the broker on the span, unless its address is empty.
func (p Process) SetServer(broker Server) { p.setServer(broker) }

// End records the outcome and counts the message as consumed.
func (p Process) End(err error) { p.EndBatch(1, err) }

// EndBatch is End for work that has handled any number of messages, or none, as a reload does.
func (p Process) EndBatch(messages int, err error) {
	if messages > 0 {
		p.count(p.t.instruments.consumedMessages, int64(messages), err)
	}
	p.end(err, classify)
}

// CountGap counts a gap of a topic in nearcache.bus.gaps. reason is the name of a broadcast.Reason.
func (t *Telemetry) CountGap(ctx context.Context, from Destination, reason string) {
	if !t.instruments.busGaps.Enabled(ctx) {
		return
	}
	t.instruments.busGaps.Add(ctx, 1, measuredWith([]attribute.KeyValue{
		t.nameAttr,
		semconv.MessagingSystemKey.String(from.System),
		semconv.MessagingDestinationName(from.Topic),
		reasonKey.String(reason),
	}))
}

func (o *operation) setServer(broker Server) {
	if broker.Address != "" && o.span.IsRecording() {
		o.set(serverAttributes(broker)...)
	}
}

func (o *operation) setMessage(id string, size int) {
	o.set(semconv.MessagingMessageID(id), semconv.MessagingMessageBodySize(size))
}

func (t *Telemetry) publishSeries(to Destination) *series {
	// The semantic conventions put messaging.operation.type on the publish duration, but not on the message counters.
	return newSeries(t.messageAttributes(to, "publish"), semconv.MessagingOperationTypeSend).traced("publish "+to.Topic, trace.SpanKindProducer)
}

func (t *Telemetry) processSeries(from Destination) *series {
	s := newSeries(t.messageAttributes(from, "process")).traced("process "+from.Topic, trace.SpanKindConsumer, semconv.MessagingOperationTypeProcess)
	if !t.processAsChild {
		s.spanStart = append(s.spanStart, trace.WithNewRoot())
	}
	return s
}

func (t *Telemetry) messageAttributes(d Destination, operation string) []attribute.KeyValue {
	return []attribute.KeyValue{
		t.nameAttr,
		semconv.MessagingSystemKey.String(d.System),
		semconv.MessagingOperationName(operation),
		semconv.MessagingDestinationName(d.Topic),
	}
}
