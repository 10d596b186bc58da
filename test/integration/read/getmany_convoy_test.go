package read_test

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The keys of a batch return one by one from waiting for another node's leases. They still load together, not in single file.
func TestGetManyOfAbsentKeysFormsNoConvoy(t *testing.T) {
	const nodes, loadTime = 10, 200 * time.Millisecond
	for name, test := range map[string]struct {
		batches        bool
		keys, maxCalls int           // maxCalls is for one node
		spread         time.Duration // between the latencies of the nodes
	}{
		// The pipeline of one node arrives before the next, so one node gets all leases.
		"LoadMany": {batches: true, keys: 100, maxCalls: 2, spread: time.Nanosecond},
		// Pipelines that arrive together split the leases. A node may load its share of the first round, its share of the second, and the rest.
		"LoadMany with split leases": {batches: true, keys: 100, maxCalls: 3},
		"Load":                       {keys: 10, maxCalls: 10},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var calls atomic.Int64
			query := func() {
				calls.Add(1)
				time.Sleep(loadTime)
			}
			config := nearcache.Config[string]{Load: func(context.Context, string) (string, error) { query(); return "", nearcache.ErrNotFound }}
			if test.batches {
				config.LoadMany = func(context.Context, []string) (map[string]string, error) { query(); return nil, nil }
			}
			server := StartMemory(t)
			var keys []string
			for i := range test.keys {
				keys = append(keys, strconv.Itoa(i))
			}
			var caches []*nearcache.Cache[string]
			for i := range time.Duration(nodes) {
				route, options := server.Server.NewRoute(), OptionsFor(server)
				route.SetLatency(10*time.Microsecond + i*test.spread)
				options.Redis.DialCtxFn = route.Option().DialCtxFn
				caches = append(caches, NewCache(t, Open(t, options), config))
			}
			began := time.Now()
			var reading sync.WaitGroup
			for _, cache := range caches {
				reading.Go(func() {
					if items, err := cache.GetMany(t.Context(), keys); len(items) > 0 || err != nil {
						t.Error(items, err)
					}
				})
			}
			reading.Wait()
			if took := time.Since(began); took > loadTime*5/2 || int(calls.Load()) > nodes*test.maxCalls {
				t.Errorf("%d loader calls in %v; one takes %v", calls.Load(), took, loadTime)
			}
		})
	}
}
