package main

import (
	"context"
	"slices"
	"sync"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// A span is a finished span, with the name of the node that recorded it.
type span struct {
	sdktrace.ReadOnlySpan
	node string
}

// A collector receives the spans of all nodes, in place of a tracing backend such as Jaeger.
type collector struct {
	mu    sync.Mutex
	spans []span
}

// provider returns an OpenTelemetry SDK for a node. It exports synchronously, so it needs no shutdown.
func (c *collector) provider(node string, sampler sdktrace.Sampler) trace.TracerProvider {
	return sdktrace.NewTracerProvider(sdktrace.WithSampler(sampler), sdktrace.WithSyncer(exporter{c, node}))
}

// children returns the spans directly below a parent, in the order in which they began.
// The zero parent selects the roots.
func (c *collector) children(parent trace.SpanContext) []span {
	c.mu.Lock()
	defer c.mu.Unlock()
	var found []span
	for _, s := range c.spans {
		if s.Parent().TraceID() == parent.TraceID() && s.Parent().SpanID() == parent.SpanID() {
			found = append(found, s)
		}
	}
	slices.SortStableFunc(found, func(a, b span) int { return a.StartTime().Compare(b.StartTime()) })
	return found
}

// An exporter passes one node's spans to the collector.
type exporter struct {
	to   *collector
	node string
}

func (e exporter) ExportSpans(_ context.Context, spans []sdktrace.ReadOnlySpan) error {
	e.to.mu.Lock()
	defer e.to.mu.Unlock()
	for _, s := range spans {
		e.to.spans = append(e.to.spans, span{s, e.node})
	}
	return nil
}

func (exporter) Shutdown(context.Context) error { return nil }
