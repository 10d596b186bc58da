package derived_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestSourceAgreesWithStats(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		pages := newPages(t, s.client, "slow", func(ctx context.Context, key string) (string, error) {
			page, err := s.items.Get(ctx, key)
			Check(t, background.Pause(ctx, time.Second))
			if key == "b" {
				return "", errors.New("no ink")
			}
			return page, err
		})
		wantSource := func(key string, source nearcache.Source, options ...nearcache.ReadOption) {
			t.Helper()
			if item, err := pages.GetItem(t.Context(), key, options...); item.Source != source {
				t.Errorf("%q came from %v (error %v), want %v", key, item.Source, err, source)
			}
		}
		for _, key := range []string{"a", "absent"} {
			var reading sync.WaitGroup
			reading.Go(func() { wantSource(key, nearcache.FromOwnLoad) })
			// The computation is recent enough for the first of these readers. The second must check its inputs.
			for _, delay := range []time.Duration{time.Microsecond, 900 * time.Millisecond} {
				time.Sleep(delay)
				reading.Go(func() { wantSource(key, nearcache.FromSharedLoad) })
			}
			reading.Wait()
			wantSource(key, nearcache.FromL1)
		}
		wantSource("a", nearcache.FromL1, nearcache.Fresh())
		wantSource("a", nearcache.FromOwnLoad, nearcache.BypassL1)
		wantSource("b", 0)
		if got := pages.Stats(); got.Hits != 3 || got.Misses != 8 || got.Computations != 4 {
			t.Errorf("%+v", got)
		}
	})
}
