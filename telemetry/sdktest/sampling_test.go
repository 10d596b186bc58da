package sdktest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/telemetry"
)

func TestBackgroundWorkStartsNoTrace(t *testing.T) {
	s := newSDK(t, telemetry.Options{})
	_, command := s.StartRedis(t.Context(), "PIPELINE", server, 2)
	command.End(nil)
	_, load := s.StartLoad(t.Context(), "users")
	load.End(nil)
	_, wait := s.StartFollow(t.Context(), "users", telemetry.ScopeFleet)
	wait.End(nil)
	s.Fence(t.Context(), time.Second, nil)
	unsampled := map[string]string{"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"}
	_, process := s.StartProcess(t.Context(), telemetry.Destination{System: "redis", Topic: "flags"}, unsampled)
	process.End(nil)
	for _, span := range s.recorder.Ended() {
		t.Errorf("%q has started a trace", span.Name())
	}
	if series := s.series(t); len(series) != 5 {
		t.Errorf("want four durations and a count of messages: %q", series)
	}
}

// A filter declines the spans of the cache "jobs".
type filter struct{ trace.TracerProvider }

func (f filter) Tracer(name string, options ...trace.TracerOption) trace.Tracer {
	return filteringTracer{f.TracerProvider.Tracer(name, options...)}
}

type filteringTracer struct{ trace.Tracer }

func (f filteringTracer) Start(ctx context.Context, name string, options ...trace.SpanStartOption) (context.Context, trace.Span) {
	if name == "get jobs" {
		return ctx, noop.Span{}
	}
	return f.Tracer.Start(ctx, name, options...)
}

func TestDeclinedSpanSilencesNoOthers(t *testing.T) {
	s := newSDK(t, telemetry.Options{})
	s.options.TracerProvider = filter{s.options.TracerProvider}
	client := s.another(t, "filtered")
	for range 10 {
		for _, cache := range []string{"jobs", "users"} {
			_, get := client.StartGet(t.Context(), cache)
			get.End(nil)
		}
		s.only(t)
	}
}

// traceOf reads a key in a sampled request, and describes the spans of that trace.
func (n *node) traceOf(t *testing.T, key string, options ...nearcache.ReadOption) string {
	t.Helper()
	ctx, request := n.fleet.request(t)
	_, err := n.users.Get(ctx, key, options...)
	check(t, err)
	var text strings.Builder
	for _, span := range n.fleet.recorder.Ended() {
		if span.SpanContext().TraceID() == request.TraceID() {
			fmt.Fprintln(&text, span.Name(), describe(span.Attributes()))
		}
	}
	return text.String()
}

func TestTraceShowsAFence(t *testing.T) {
	n := newFleet(t).node("a", func(o *nearcache.Options, _ *nearcache.Config[string]) {
		o.MaxStaleness, o.RemoteTimeout = patience, patience
	})
	n.warm("1")
	if spans := n.traceOf(t, "1"); spans != "" {
		t.Errorf("a hit has the spans %s", spans)
	}
	if spans := n.traceOf(t, "1", nearcache.Fresh()); !strings.HasPrefix(spans, "fence ") {
		t.Errorf("a Fresh hit has the spans %q", spans)
	}
}

func TestTraceAndExplainShowFailSafe(t *testing.T) {
	var failing atomic.Bool
	f := newFleet(t)
	n := f.node("a", func(_ *nearcache.Options, c *nearcache.Config[string]) {
		c.FailSafe.MaxAge = time.Hour
		c.Load = func(context.Context, string) (string, error) {
			if failing.Load() {
				return "", errSource
			}
			return "v", nil
		}
	})
	if spans := n.traceOf(t, "1"); strings.Contains(spans, "stale") {
		t.Error(spans)
	}
	failing.Store(true)
	f.server.Do(t, "DEL", "user:1")
	n.fence()
	if spans := n.traceOf(t, "1"); !strings.Contains(spans, "nearcache.stale=FailSafe") {
		t.Error(spans)
	}
	if e := n.users.Explain(t.Context(), "1"); !strings.Contains(e.String(), "FailSafe") || !errors.Is(e.LastStale.Reason, errSource) {
		t.Error(e)
	}
}

func TestTraceAndExplainShowServeStale(t *testing.T) {
	f := newFleet(t)
	n := f.node("a", func(o *nearcache.Options, _ *nearcache.Config[string]) {
		o.OnDisconnect, o.StaleLimit = nearcache.ServeStale, time.Hour
	})
	n.warm("1")
	f.server.Kill()
	ended, end := context.WithCancel(t.Context())
	end()
	eventually(t, "the bound has passed", func() bool { return n.users.Explain(ended, "1").Local.Stale })
	if spans := n.traceOf(t, "1"); !strings.Contains(spans, "nearcache.stale=ServeStale") {
		t.Error(spans)
	}
	if e := n.users.Explain(ended, "1"); e.Tier() != "local" || e.LastStale == nil || e.LastStale.Option != "ServeStale" {
		t.Error(e)
	}
}
