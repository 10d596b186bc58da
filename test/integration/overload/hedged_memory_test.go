package overload_test

import (
	"context"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func liveHeap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestAnsweredReadsKeepFewHedgedResults(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		const reads, size = 100, 500_000
		server := StartMemory(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{
			Codec: nearcache.String(),
			Load:  func(context.Context, string) (string, error) { return strings.Repeat("x", size), nil },
		})
		server.Freeze(memory.Data)
		defer server.Freeze(memory.None)
		before := liveHeap()
		var readers sync.WaitGroup
		for _, key := range Numbered("", reads) {
			readers.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 600*time.Millisecond)
				defer cancel()
				Check(t, errorOf(cache.Get(ctx, key)))
			})
		}
		readers.Wait()
		time.Sleep(10 * time.Millisecond) // the fetches still wait
		if kept := liveHeap() - before; kept > reads*size/10 {
			t.Errorf("%d answered reads keep %d bytes", reads, kept)
		}
	})
}

// Each key's result takes the whole limit, so each must give it back.
func TestLargeHedgedResultsFillL1OneAfterAnother(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		row := strings.Repeat("x", 2<<20)
		cache := newColdCache(t, storedForm{salted: true}, func() string { return row })
		for range 2 {
			readHedging(t, cache, false)
			time.Sleep(time.Second)
			if !InLocal(cache, "k") {
				t.Fatal("the delayed fetch has not filled L1")
			}
			Check(t, cache.Set(t.Context(), "k", row))
			time.Sleep(time.Second)
		}
	})
}
