package overload_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var errBadRow = errors.New("a row cannot be scanned")

// A batch of ten keys fails because of the key "0". Five further readers have waited for some of its keys.
func TestReadersOfAFailedBatch(t *testing.T) {
	all := Numbered("", 10)
	fails := func(context.Context) error { return errBadRow }
	for name, test := range map[string]struct {
		badRow     func(context.Context) error
		keys       []string
		option     []nearcache.ReadOption
		failure    error
		maxQueries int64
	}{
		"a sound row":         {badRow: fails, keys: all[1:2], maxQueries: 2},
		"a sound row, Fresh":  {badRow: fails, keys: all[1:2], option: []nearcache.ReadOption{nearcache.Fresh()}, maxQueries: 2},
		"a smaller batch":     {badRow: fails, keys: all[1:4], maxQueries: 4},
		"the bad row":         {badRow: fails, keys: all[:1], failure: errBadRow, maxQueries: 2},
		"the same batch":      {badRow: fails, keys: all, failure: errBadRow, maxQueries: 1},
		"the bad row panics":  {badRow: func(context.Context) error { panic("bad row") }, keys: all[1:2], maxQueries: 2},
		"the bad row hangs":   {badRow: hangs, keys: all[1:2], maxQueries: 2},
		"the key's own error": {badRow: failsKey("0"), keys: all[:1], failure: errBadRow, maxQueries: 1},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var queries atomic.Int64
			loadMany := func(ctx context.Context, keys []string) (map[string]string, error) {
				queries.Add(1)
				rows, err := (&source{took: 40 * ms}).loadMany(ctx, keys)
				if slices.Contains(keys, "0") {
					return nil, test.badRow(ctx)
				}
				return rows, err
			}
			options := OptionsFor(StartMemory(t))
			options.Logger = new(Logs).Logger()
			cache := NewCache(t, Open(t, options), nearcache.Config[string]{LoadMany: loadMany})
			var readers sync.WaitGroup
			readers.Go(func() { _, _ = cache.GetMany(t.Context(), all) })
			time.Sleep(10 * ms)
			for range 5 {
				readers.Go(func() {
					if _, err := cache.GetMany(t.Context(), test.keys, test.option...); !errors.Is(err, test.failure) {
						t.Errorf("got %v, want %v", err, test.failure)
					}
				})
			}
			readers.Wait()
			if n := queries.Load(); n > test.maxQueries {
				t.Errorf("%d queries, want at most %d", n, test.maxQueries)
			}
		})
	}
}

func hangs(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func failsKey(key string) func(context.Context) error {
	return func(context.Context) error { return &nearcache.KeyError{Key: key, Err: errBadRow} }
}
