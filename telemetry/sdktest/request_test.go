package sdktest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/go-nearcache/nearcache"
)

func TestDisconnectIsReportedAsACancellation(t *testing.T) {
	f := newFleet(t)
	ctx, _ := f.request(t)
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	n := f.node("a", func(_ *nearcache.Options, c *nearcache.Config[string]) {
		c.RequestScoped, c.LoadTimeout = true, patience
		c.Load = func(ctx context.Context, _ string) (string, error) {
			disconnect()
			<-ctx.Done()
			return "", ctx.Err()
		}
	})
	if _, err := n.users.Get(ctx, "1"); !errors.Is(err, context.Canceled) {
		t.Fatalf("Get returned %v", err)
	}
	spans := f.recorder.Ended()
	i := slices.IndexFunc(spans, func(span sdktrace.ReadOnlySpan) bool { return span.Name() == "load users" })
	if i < 0 {
		t.Fatal("the load has no span")
	}
	if got := describe(spans[i].Attributes()); !strings.Contains(got, "error.type=canceled") {
		t.Errorf("the load has %s", got)
	}
}

func TestNewTagStaysInTheTraceOfItsRequest(t *testing.T) {
	f := newFleet(t)
	n := f.node("a", func(o *nearcache.Options, _ *nearcache.Config[string]) { o.Prefixes = append(o.Prefixes, "page:") })
	pages, err := nearcache.NewTagged(n.Client, nearcache.Config[string]{
		Name: "pages", Prefix: "page:",
		Load: func(_ context.Context, key string) (string, error) { return key, nil },
	}, func(key string) []string { return []string{key} })
	if err != nil {
		t.Fatal(err)
	}
	ctx, request := f.request(t)
	before := len(f.recorder.Ended())
	for _, key := range []string{"1", "2", "3"} {
		if _, err := pages.Get(ctx, key); err != nil {
			t.Fatal(err)
		}
	}
	if err := pages.Close(ctx); err != nil { // waits for the background work
		t.Fatal(err)
	}
	for _, span := range f.recorder.Ended()[before:] {
		if span.SpanContext().TraceID() != request.TraceID() {
			t.Errorf("%q is in another trace", span.Name())
		}
	}
}
