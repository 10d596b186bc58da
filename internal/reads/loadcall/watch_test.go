package loadcall

import (
	"context"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
)

// A request keeps the values that it can list, and loses those behind an unknown context when its caller leaves.
func TestRequestKeepsTheValuesBehindOwnContexts(t *testing.T) {
	type key struct{}
	type unknown struct{ context.Context }
	parent := context.WithValue(t.Context(), key{}, "tenant")
	var work background.Work
	work.Init(nil, context.Canceled)
	defer work.Cancel()
	for name, test := range map[string]struct {
		ctx  context.Context
		want any
	}{
		"a watch":         {&watch{Context: parent}, "tenant"},
		"Work.WithValues": {work.WithValues(parent), "tenant"},
		"an unknown type": {unknown{parent}, nil},
	} {
		request := reqctx.Borrow(test.ctx)
		request.Leave()
		if got := request.Value(key{}); got != test.want {
			t.Errorf("behind %s, the value is %v, want %v", name, got, test.want)
		}
	}
}
