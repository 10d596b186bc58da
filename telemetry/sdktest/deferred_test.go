package sdktest

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache"
)

// The transaction's span has ended by then, so the commands are children of the caller's span.
func TestDeferredInvalidationsAreInTheCallersTrace(t *testing.T) {
	f := newFleet(t)
	n := f.node("a", func(o *nearcache.Options, _ *nearcache.Config[string]) { o.Prefixes = []string{"user:", "list:"} })
	lists, err := nearcache.NewTagged(n.Client, nearcache.Config[string]{Name: "lists", Prefix: "list:", TTL: nearcache.DefaultTTL},
		func(key string) []string { return []string{key} })
	check(t, err)
	tracer := f.options.TracerProvider.Tracer("test")

	for _, result := range []error{nil, errSource} {
		ctx, request := tracer.Start(t.Context(), "request")
		_, err := nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
			ctx, transaction := tracer.Start(ctx, "transaction")
			defer transaction.End()
			check(t, errors.Join(n.users.Invalidate(ctx, "1"), lists.InvalidateTag(ctx, "1")))
			return result
		})
		request.End()
		if !errors.Is(err, result) {
			t.Fatal(err)
		}

		var children []string
		for _, span := range f.recorder.Ended() {
			if span.Parent().Equal(request.SpanContext()) {
				children = append(children, span.Name())
			}
		}
		if len(children) != 3 || !slices.Equal(children[:2], []string{"transaction", "DEL"}) {
			t.Errorf("with the result %v, the request has the spans %q; want the transaction, DEL and the tag's write", result, children)
		}
		check(t, n.WaitPending(t.Context()))
	}
}
