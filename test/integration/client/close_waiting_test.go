package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// A Fresh read waits for an older load, whose loader ignores its context. When the context of Close ends, that wait
// must end too, and not start over.
func TestCloseEndsTheWaitForAStuckLoad(t *testing.T) {
	clients := map[string]func(*testing.T, trace.TracerProvider) *nearcache.Client{
		"without Redis": func(t *testing.T, tracers trace.TracerProvider) *nearcache.Client {
			return nearcachetest.NewClient(t, nearcache.Options{TracerProvider: tracers})
		},
		"with Redis": func(t *testing.T, tracers trace.TracerProvider) *nearcache.Client {
			options := OptionsFor(StartMemory(t))
			options.TracerProvider = tracers
			return Open(t, options)
		},
		"with hedged loads": func(t *testing.T, tracers trace.TracerProvider) *nearcache.Client {
			server := StartMemory(t)
			options := OptionsFor(server)
			options.TracerProvider, options.RemoteTimeout = tracers, time.Second
			client := Open(t, options)
			server.DelayReplies(900 * time.Millisecond)
			return client
		},
	}
	for kind, open := range clients {
		for _, limit := range []int{0, 1, 8} {
			RunVirtual(t, fmt.Sprintf("%s, limit %d", kind, limit), func(t *testing.T) {
				stop := NewCheckpoint(t)
				defer stop.Release()
				spans := &spanLimit{exceeded: stop.Release}
				cache := NewCache(t, open(t, tracerProvider{tracer: spans}), nearcache.Config[string]{
					MaxConcurrentLoads: limit,
					Load: func(_ context.Context, key string) (string, error) {
						stop.Pass()
						return key, nil
					},
				})
				read := func(options ...nearcache.ReadOption) <-chan Answer {
					ctx, cancel := context.WithTimeout(t.Context(), readTimeout)
					t.Cleanup(cancel)
					return Reading(ctx, cache, "k", options...)
				}
				stop.Arm()
				read()
				Receive(t, "the loader runs", stop.Reached)
				time.Sleep(time.Millisecond)
				waiting := read(nearcache.Fresh())
				time.Sleep(readTimeout * 3 / 4) // behind a slow Redis, the read has hedged by then

				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
				defer cancel()
				Mentions(t, cache.Close(ctx), "still running")
				if a := Receive(t, "the waiting read ends", waiting); !errors.Is(a.Err, nearcache.ErrClosed) {
					t.Errorf("the waiting read returned %+v, want ErrClosed", a)
				}
				synctest.Wait()
				if n := spans.started.Load(); n == 0 || n > maxSpans {
					t.Errorf("the calls have started %d spans, want 1 to %d", n, maxSpans)
				}
			})
		}
	}
}

const (
	readTimeout = 400 * time.Millisecond
	maxSpans    = 100
)

// A spanLimit is a tracer that detects a busy loop, because each wait for a load has a span.
// Such a loop stops the virtual clock, so exceeded must end it.
type spanLimit struct {
	noop.Tracer
	started  atomic.Int64
	exceeded func()
}

func (l *spanLimit) Start(ctx context.Context, _ string, _ ...trace.SpanStartOption) (context.Context, trace.Span) {
	if l.started.Add(1) > maxSpans {
		l.exceeded()
	}
	sampled := trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}, TraceFlags: trace.FlagsSampled}
	ctx = trace.ContextWithSpanContext(ctx, trace.NewSpanContext(sampled))
	return ctx, trace.SpanFromContext(ctx)
}

type tracerProvider struct {
	noop.TracerProvider
	tracer trace.Tracer
}

func (p tracerProvider) Tracer(string, ...trace.TracerOption) trace.Tracer { return p.tracer }
