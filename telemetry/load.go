package telemetry

import (
	"context"
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
)

// Get records one read that missed L1. Call [Get.End] when the read ends.
type Get struct{ operation }

// StartGet begins the span "get {cache}" of a read that L1 did not answer. Pass the returned context to
// everything that the read does: the commands to Redis, the lease and the load are its children.
func (t *Telemetry) StartGet(ctx context.Context, cache string) (context.Context, Get) {
	a := t.audience()
	if a.silent {
		return ctx, Get{operation{ctx: ctx, span: noop.Span{}}}
	}
	s := t.gets.get(cache, t.getSeries)
	g := Get{t.beginBefore(ctx, a, s, nil, s.spanStart)}
	return g.ctx, g
}

// SpanContext identifies the read's span. Readers that wait for this read's result link their spans to it.
func (g Get) SpanContext() trace.SpanContext { return g.span.SpanContext() }

// SetKey notes the key on the span, as nearcache.key. Call it only where the user asked for keys in traces.
func (g Get) SetKey(key string) { g.set(keyKey.String(key)) }

// SetKeyCount sets nearcache.key.count on the span of a batch read: the number of keys that missed L1.
func (g Get) SetKeyCount(keys int) { g.set(keyCountKey.Int(keys)) }

// SetStale records on the span that the answer exceeded the staleness bound. nearcache.stale is the option that allowed
// the answer, and nearcache.stale.age is its age in seconds.
func (g Get) SetStale(option string, age time.Duration) {
	g.set(staleKey.String(option), staleAgeKey.Float64(age.Seconds()))
}

// End records the outcome. A not-found result is not an error: pass nil.
func (g Get) End(err error) { g.end(err, classify) }

// Load records one call of a loader. Call [Load.End] when the loader returns.
type Load struct{ operation }

// StartLoad starts the span "load {cache}", and starts to time the load. Pass the returned context to the loader. The
// load has a span only if ctx has one.
func (t *Telemetry) StartLoad(ctx context.Context, cache string) (context.Context, Load) {
	s := t.loads.get(cache, t.loadSeries)
	a := t.audience()
	if !a.silent && !trace.SpanContextFromContext(ctx).IsValid() {
		// An instrumented loader looks up the span in ctx. The no-op span ends that lookup here. Otherwise it would
		// reach the request's context, which a web framework may have reused: see package reqctx.
		ctx, a.silent = trace.ContextWithSpan(ctx, noop.Span{}), true
	}
	l := Load{t.beginBefore(ctx, a, s, t.instruments.loadDuration, s.spanStart)}
	return l.ctx, l
}

// End records the outcome. A not-found result is not an error: pass nil.
func (l Load) End(err error) { l.end(err, classify) }

// Scope says where the fetch or load runs that a reader waits for: in this process, or on another node.
type Scope string

const (
	// ScopeProcess means that another goroutine of this process fetches or loads the item.
	ScopeProcess Scope = "process"
	// ScopeFleet means that another node holds the item's lease, and loads the item.
	ScopeFleet Scope = "fleet"
)

// Follow records a reader's wait for another reader's fetch or load. Call [Follow.End] when the wait ends.
type Follow struct{ operation }

type followKey struct {
	cache string
	scope Scope
}

// StartFollow starts the span "wait {cache}", for a reader that waits for another reader's fetch or load of the same
// item. The wait has a span only if ctx has one. The span has nearcache.scope, and links to leaders: the spans of the
// readers that do the work. Invalid leaders are skipped. No metric records the wait, because nearcache.load.duration
// already measures the load.
func (t *Telemetry) StartFollow(ctx context.Context, cache string, scope Scope, leaders ...trace.SpanContext) (context.Context, Follow) {
	s := t.follows.get(followKey{cache, scope}, t.followSeries)
	f := Follow{t.beginBefore(ctx, t.audienceWithin(ctx), s, nil, withLinks(s.spanStart, leaders))}
	return f.ctx, f
}

// End records the outcome of the wait.
func (f Follow) End(err error) { f.end(err, classify) }

// TraceParent returns the span of ctx as a W3C traceparent header. Readers on other nodes use it to link their wait to
// this node's load. It is empty if ctx has no sampled span.
func (t *Telemetry) TraceParent(ctx context.Context) string {
	if !trace.SpanContextFromContext(ctx).IsSampled() {
		return ""
	}
	header := make(propagation.MapCarrier, 2)
	propagation.TraceContext{}.Inject(ctx, header)
	return header["traceparent"]
}

// LoadQueueWait records how long a loader call waited for a cache's limit of concurrent loads, or a reader of a derived
// value for the limit of concurrent computations.
func (t *Telemetry) LoadQueueWait(ctx context.Context, cache string, wait time.Duration) {
	if h := t.instruments.queueWait; h.Enabled(ctx) {
		h.Record(ctx, wait.Seconds(), t.loads.get(cache, t.loadSeries).success.record...)
	}
}

// Leader parses the result of another node's [Telemetry.TraceParent]. It returns the zero SpanContext if the header is
// empty or invalid.
func Leader(traceParent string) trace.SpanContext {
	if traceParent == "" {
		return trace.SpanContext{}
	}
	header := propagation.MapCarrier{"traceparent": traceParent}
	return trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), header))
}

func (t *Telemetry) cacheSeries(cache string) *series {
	return newSeries([]attribute.KeyValue{t.nameAttr, cacheKey.String(cache)})
}

func (t *Telemetry) getSeries(cache string) *series {
	return t.cacheSeries(cache).traced("get "+cache, trace.SpanKindInternal)
}

func (t *Telemetry) loadSeries(cache string) *series {
	return t.cacheSeries(cache).traced("load "+cache, trace.SpanKindInternal)
}

func (t *Telemetry) followSeries(key followKey) *series {
	return t.cacheSeries(key.cache).traced("wait "+key.cache, trace.SpanKindInternal, scopeKey.String(string(key.scope)))
}

// withLinks returns options plus a link to each valid span. It does not modify options, which all operations of a
// series share.
func withLinks(options []trace.SpanStartOption, to []trace.SpanContext) []trace.SpanStartOption {
	var links []trace.Link
	for _, span := range to {
		if span.IsValid() {
			links = append(links, trace.Link{SpanContext: span})
		}
	}
	if links == nil {
		return options
	}
	return append(slices.Clip(options), trace.WithLinks(links...))
}
