//go:build full

package derived_test

import (
	"context"
	"strconv"
	"testing"

	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The inputs are absent keys of a mirror, because those need no round trips.
func TestLimitOnInputs(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s, m, _ := mirroredSite(t, 0, nil)
		pages := newPages(t, s.client, "too many", func(ctx context.Context, _ string) (string, error) {
			for i := range derived.MaxInputs + 1 {
				_, _ = m.Get(ctx, strconv.Itoa(i))
			}
			return "page", nil
		})
		wantError(t, pages, "all", derived.ErrTooManyInputs, "too many", "1000000")
	})
}
