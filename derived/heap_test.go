package derived_test

import (
	"context"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Memory that survives one collection raises the collector's next goal. With a high GOGC, the heap then keeps growing.
func TestInputsOfUnusedResultsDoNotSurviveACollection(t *testing.T) {
	if testutil.RanInChild(t) {
		return
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	inputs := Numbered(strings.Repeat("x", 1000), 50)
	key, expected := strings.Join(inputs, "+"), strings.Repeat("1", len(inputs))

	// Each case returns the pages to read, and what makes them compute again.
	for name, prepare := range map[string]func(t *testing.T, s *site, change func()) (*pageCache, func()){
		"replaced": func(_ *testing.T, s *site, change func()) (*pageCache, func()) { return s.pages, change },
		"nested": func(t *testing.T, s *site, change func()) (*pageCache, func()) {
			return newPages(t, s.client, "outer", func(ctx context.Context, key string) (string, error) {
				return s.pages.Get(ctx, key)
			}), change
		},
		"never kept": func(t *testing.T, s *site, change func()) (*pageCache, func()) {
			return newPages(t, s.client, "overtaken", func(ctx context.Context, key string) (string, error) {
				defer change()
				return joining(s.items)(ctx, key)
			}), func() {}
		},
		"stale": func(t *testing.T, s *site, _ func()) (*pageCache, func()) {
			want(t, s.pages, key, expected)
			s.stopRedis(t)
			return newPages(t, s.client, "stale", joining(s.items)), func() {}
		},
	} {
		t.Run(name, func(t *testing.T) {
			VirtualAlone(t, func(t *testing.T) {
				s := newSite(t, policy(nearcache.ServeStale), nil)
				for _, input := range inputs {
					s.write(t, input, "1")
				}
				pages, change := prepare(t, s, func() {
					_, _ = s.Server.Do("SET", Prefix+inputs[0], "1")
					deliver()
				})
				time.Sleep(time.Second)
				const rounds = 200 // their inputs take 10 MB
				before := heapAfterOneCollection()
				for range rounds {
					want(t, pages, key, expected)
					change()
				}
				time.Sleep(Patience) // in virtual time, a stopped timer keeps its context alive until it is due
				growth := heapAfterOneCollection() - before
				if n := pages.Stats().Computations; n != rounds || growth > 3<<20 {
					t.Errorf("%d computations have left %d bytes", n, growth)
				}
			})
		})
	}
}

func heapAfterOneCollection() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}
