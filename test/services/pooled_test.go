package services

import (
	"context"
	"testing"

	"github.com/gin-gonic/gin"

	"github.com/go-nearcache/nearcache/internal/values/reqctx"
)

// Gin reuses its context for the next request. So a loader that kept the wrapper could read another tenant.
func TestAWrapperOfGinsContextEndsWithItsRequest(t *testing.T) {
	t.Parallel()
	type (
		app     struct{ *gin.Context }
		general struct{ context.Context }
	)
	for name, test := range map[string]struct {
		data any
		want reqctx.Kind
	}{
		"by value":                     {app{new(gin.Context)}, reqctx.Pooled},
		"behind a pointer":             {&app{new(gin.Context)}, reqctx.Pooled},
		"in an interface":              {&general{new(gin.Context)}, reqctx.Pooled},
		"a wrapper without one":        {new(app), reqctx.Plain},
		"a wrapper of another context": {&general{t.Context()}, reqctx.Plain},
	} {
		if got := reqctx.KindOf(test.data); got != test.want {
			t.Errorf("%s has the kind %d, want %d", name, got, test.want)
		}
	}
}
