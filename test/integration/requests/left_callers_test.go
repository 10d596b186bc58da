package requests_test

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The callers of many flights leave while the database hangs, and one reader goes on waiting. Those flights cannot load
// any more. So they must neither take a lease, nor wait for the next load.
func TestScopedFlightsEndAfterTheirCallers(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		const hasty = 50
		server := StartMemory(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{
			Name: "items", Prefix: Prefix, RequestScoped: true, LoadTimeout: time.Hour,
			Load: func(ctx context.Context, _ string) (string, error) {
				<-ctx.Done()
				return "", ctx.Err()
			},
		})
		var readers sync.WaitGroup
		defer readers.Wait()
		startRead := func() (leave func()) {
			Check(t, cache.Delete(t.Context(), "k")) // so that the read joins no earlier flight
			ctx, cancel := context.WithCancel(t.Context())
			readers.Go(func() { _, _ = cache.Get(ctx, "k") })
			time.Sleep(time.Millisecond)
			return cancel
		}

		endFirstLoad := startRead()
		goroutines := runtime.NumGoroutine()
		for range hasty {
			startRead()()
		}
		defer startRead()()
		sets := Calls(t, server, "set")
		endFirstLoad()
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()

		leases, waiting := Calls(t, server, "set")-sets, runtime.NumGoroutine()-goroutines
		if leases != 1 || waiting > hasty/2 {
			t.Errorf("%d leases, want the last reader's alone; %d more goroutines", leases, waiting)
		}
	})
}
