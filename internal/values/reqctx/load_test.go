package reqctx

import (
	"context"
	"log/slog"
	"testing"
	"time"
)

func TestScopedLoadStartsOnlyBeforeItsDeadline(t *testing.T) {
	t.Parallel()
	for timeout, want := range map[time.Duration]bool{time.Hour: true, 0: false} {
		var keys Keys
		keys.ScopeToCalls()
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		request := keys.Borrow(ctx)
		_, load := keys.NewLoad(t.Context(), request)
		if started := load.Start(); started != want {
			t.Errorf("with a timeout of %v, Start returned %t", timeout, started)
		}
		load.End()
		request.Leave()
		cancel()
	}
}

func TestRequestsOfOneShapeShareAStandIn(t *testing.T) {
	type key string
	var keys Keys
	bare := func(k key, v any) *Request {
		return keys.Borrow(context.WithValue(context.Background(), k, v)).StandIn()
	}
	first := bare("tenant", "acme")
	if got := first.peek(key("tenant")); got.data != nil || got.kind != Plain {
		t.Errorf("the request keeps %+v", got)
	}
	if bare("tenant", "globex") != first {
		t.Error("two requests of one shape take separate memory")
	}
	if bare("tenant", nil) == first || bare("user", "ada") == first {
		t.Error("a request has the kinds of another shape")
	}
}

func TestMergedStandInWithholdsWhatAnyReaderHas(t *testing.T) {
	type key string
	type opaque struct{ context.Context }
	var keys Keys
	standIn := func(ctx context.Context, k key, v any) *Request {
		return keys.Borrow(context.WithValue(ctx, k, v)).StandIn()
	}
	none := context.Background()
	listed := Merge([]*Request{standIn(none, "a", slog.Default()), standIn(none, "a", "acme"), standIn(none, "b", slog.Default())})
	partial := Merge([]*Request{standIn(none, "a", "acme"), standIn(opaque{none}, "b", nil)})
	for name, test := range map[string]struct{ got, want ctxValue }{
		"a logger and a tenant": {listed.peek(key("a")), ctxValue{kind: Plain, state: valueWithheld}},
		"a logger":              {listed.peek(key("b")), ctxValue{kind: Logger, state: valueWithheld}},
		"no reader has it":      {listed.peek(key("c")), ctxValue{}},
		"one reader has it":     {partial.peek(key("a")), ctxValue{kind: Plain, state: valueWithheld}},
		"one reader may":        {partial.peek(key("c")), ctxValue{state: valueLost}},
	} {
		if test.got != test.want {
			t.Errorf("%s: %+v, want %+v", name, test.got, test.want)
		}
	}
}
