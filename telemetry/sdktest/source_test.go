package sdktest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.opentelemetry.io/otel/codes"

	"github.com/go-nearcache/nearcache"
)

func TestSourceAgreesWithSpansAndMetrics(t *testing.T) {
	f := newFleet(t)
	loading, release := make(chan struct{}), make(chan struct{})
	configure := func(o *nearcache.Options, c *nearcache.Config[string]) {
		o.MaxStaleness, c.LoadTimeout = patience, patience
		c.Load = func(context.Context, string) (string, error) {
			close(loading)
			<-release
			return "v", nil
		}
	}
	a, b := f.node("a", configure), f.node("b", configure)

	// read checks the source of a read, and the names of the cache's spans in its trace.
	read := func(n *node, source nearcache.Source, spans ...string) {
		ctx, request := f.options.TracerProvider.Tracer("program").Start(t.Context(), "request")
		defer request.End()
		item, err := n.users.GetItem(ctx, "1")
		var got []string
		for _, span := range f.recorder.Ended() {
			name, ofCache := strings.CutSuffix(span.Name(), " users")
			if ofCache && span.SpanContext().TraceID() == request.SpanContext().TraceID() {
				got = append(got, name)
			}
		}
		slices.Sort(got)
		if item.Source != source || !slices.Equal(slices.Compact(got), spans) {
			t.Errorf("%v with the spans %q (error %v), want %v with %q", item.Source, got, err, source, spans)
		}
	}

	var reading sync.WaitGroup
	reading.Go(func() { read(a, nearcache.FromOwnLoad, "get", "load") })
	<-loading
	reading.Go(func() { read(a, nearcache.FromSharedLoad, "get", "wait") })
	reading.Go(func() { read(b, nearcache.FromSharedLoad, "get", "wait") })
	eventually(t, "both wait", func() bool {
		return a.value("nearcache.load.coalesced", "nearcache.scope=process") == 1 &&
			b.value("nearcache.load.coalesced", "nearcache.scope=fleet") >= 1
	})
	a.requests(1, "source", "hit")(func() {
		close(release)
		reading.Wait()
	})

	late := f.node("late", configure)
	late.requests(1, "remote", "hit")(func() { read(late, nearcache.FromRedis, "get") })
	late.requests(1, "local", "hit")(func() { read(late, nearcache.FromL1) })
}

func TestNoLoadShowsAMissAndNoError(t *testing.T) {
	f := newFleet(t)
	n := f.node("a", func(*nearcache.Options, *nearcache.Config[string]) {})
	ctx, request := f.options.TracerProvider.Tracer("program").Start(t.Context(), "request")
	defer request.End()
	n.requests(1, "remote", "miss")(func() {
		if _, err := n.users.Get(ctx, "1", nearcache.NoLoad()); !errors.Is(err, nearcache.ErrNotCached) {
			t.Error(err)
		}
	})
	gets := 0
	for _, span := range f.recorder.Ended() {
		if span.Name() == "get users" && span.Status().Code != codes.Error {
			gets++
		}
	}
	if gets != 1 {
		t.Errorf("%d spans of a read without an error", gets)
	}
}
