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

// Get is a read that L1 did not answer; [Get.End] it.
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

// SpanContext identifies the read's span, for the followers that will link to it.
func (g Get) SpanContext() trace.SpanContext { return g.span.SpanContext() }

// SetKey notes the key on the span, as nearcache.key. Call it only where the user asked for keys in traces.
func (g Get) SetKey(key string) { g.set(keyKey.String(key)) }

// SetKeyCount notes on the span of a read of several keys how many of them L1 did not answer, as nearcache.key.count.
func (g Get) SetKeyCount(keys int) { g.set(keyCountKey.Int(keys)) }

// SetStale notes on the span that an answer exceeded the bound: the option that allowed it as nearcache.stale, and the
// answer's age in seconds as nearcache.stale.age.
func (g Get) SetStale(option string, age time.Duration) {
	g.set(staleKey.String(option), staleAgeKey.Float64(age.Seconds()))
}

// End records the outcome. That there is no such item is not an error: pass nil.
func (g Get) End(err error) { g.end(err, classify) }

// Load is a load under way; [Load.End] it.
type Load struct{ operation }

// StartLoad begins the span "load {cache}" and the load's duration. Pass the returned context to everything that the load does.
// The load has a span only if ctx has one.
func (t *Telemetry) StartLoad(ctx context.Context, cache string) (context.Context, Load) {
	s := t.loads.get(cache, t.loadSeries)
	a := t.audience()
	if !a.silent && !trace.SpanContextFromContext(ctx).IsValid() {
		// The loader's instrumentation looks for a span. It must not reach the values of the request: see package reqctx.
		ctx, a.silent = trace.ContextWithSpan(ctx, noop.Span{}), true
	}
	l := Load{t.beginBefore(ctx, a, s, t.instruments.loadDuration, s.spanStart)}
	return l.ctx, l
}

// End records the outcome. A source that has no such value is not an error: pass nil.
func (l Load) End(err error) { l.end(err, classify) }

// Scope says how far away the read is that a follower waits for.
type Scope string

const (
	// ScopeProcess: another goroutine of this process reads.
	ScopeProcess Scope = "process"
	// ScopeFleet: another node of the fleet holds the lease.
	ScopeFleet Scope = "fleet"
)

// Follow is a wait for another's read or load; [Follow.End] it.
type Follow struct{ operation }

type followKey struct {
	cache string
	scope Scope
}

// StartFollow begins the span "wait {cache}" of a reader that waits for what another is fetching or loading instead of doing so itself. The
// span has nearcache.scope, and links to the spans of those that it waits for, as far as they are known; a zero one is not linked to. The
// wait has no duration in the metrics, because nearcache.load.duration tells how long the source takes.
func (t *Telemetry) StartFollow(ctx context.Context, cache string, scope Scope, leaders ...trace.SpanContext) (context.Context, Follow) {
	s := t.follows.get(followKey{cache, scope}, t.followSeries)
	f := Follow{t.beginBefore(ctx, t.audienceWithin(ctx), s, nil, withLinks(s.spanStart, leaders))}
	return f.ctx, f
}

// End records the outcome of the wait.
func (f Follow) End(err error) { f.end(err, classify) }

// TraceParent returns the span of ctx as the W3C's traceparent header, for readers on other nodes who wait for what is done under it. It is
// empty if there is no span or nobody keeps it.
func (t *Telemetry) TraceParent(ctx context.Context) string {
	if !trace.SpanContextFromContext(ctx).IsSampled() {
		return ""
	}
	header := make(propagation.MapCarrier, 2)
	propagation.TraceContext{}.Inject(ctx, header)
	return header["traceparent"]
}

// LoadQueueWait records how long a loader call waited for a cache's limit of concurrent loads.
func (t *Telemetry) LoadQueueWait(ctx context.Context, cache string, wait time.Duration) {
	if h := t.instruments.queueWait; h.Enabled(ctx) {
		h.Record(ctx, wait.Seconds(), t.loads.get(cache, t.loadSeries).success.record...)
	}
}

// Leader returns the span that another node's [Telemetry.TraceParent] told of, or the zero one if it told of none.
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

// withLinks returns options with a link to each valid span. options are shared, and stay as they are.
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
