package reqctx

import (
	"context"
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

func TestRequestsOfOneShapeShareTheirFormWithoutValues(t *testing.T) {
	type key string
	var keys Keys
	bare := func(k key, v any) *Request {
		return keys.Borrow(context.WithValue(context.Background(), k, v)).WithoutValues()
	}
	first := bare("tenant", "acme")
	if got := first.peek(key("tenant")); got.data != nil || got.kind != plain {
		t.Errorf("the request keeps %+v", got)
	}
	if bare("tenant", "globex") != first {
		t.Error("two requests of one shape take separate memory")
	}
	if bare("tenant", nil) == first || bare("user", "ada") == first {
		t.Error("a request has the kinds of another shape")
	}
}
