//go:build full

package outage_test

import (
	"errors"
	"runtime"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The figures are those of docs/design/edge-cases.md#sizes.
func TestQueueAtItsLimit(t *testing.T) {
	const limit, memoryLimit, namesLimit = 500_000, 150_000_000, 64 << 20
	const bytesPerKey = (memoryLimit - namesLimit) / limit
	liveHeap := func() int64 {
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	VirtualAlone(t, func(t *testing.T) {
		var log Logbook
		server, source := StartMemory(t), NewSource(map[string]string{"0": "old", "499999": "old"})
		options := OptionsFor(server)
		options.Logger = log.Logger()
		client := Open(t, options)
		cache, keys := StringCache(t, client, source.Load), Numbered("", limit)
		Want(t, cache, "0", "old")
		Want(t, cache, "499999", "old")
		server.Do(t, "SET", Prefix+"42:cart", "kept")
		server.Kill()
		AwaitDown(t, client)

		empty := liveHeap()
		if err := cache.DeleteMany(t.Context(), keys); !errors.Is(err, nearcache.ErrPending) {
			t.Fatalf("DeleteMany returned %.200v", err)
		}
		perKey := (liveHeap()-empty)/limit - int64(len(Prefix+"499999"))
		t.Logf("a key takes %d bytes besides its name", perKey)
		if perKey > bytesPerKey {
			t.Errorf("that is more than %d", bytesPerKey)
		}
		wantLost(t, cache.DeleteMany(t.Context(), []string{"0", "one more"}))
		time.Sleep(time.Second)
		if log.Messages(t)["nearcache: an invalidation is lost: too many are pending, so repeat the failed calls"] != 1 {
			t.Errorf("the log has %v", log.Messages(t))
		}

		server.Refuse(memory.None)
		Eventually(t, "the queue is empty", func() bool { return client.Health().Undelivered.Since.IsZero() })
		for key, want := range map[string]string{"0": "", "499999": "", "42:cart": "kept"} {
			if value, _ := Stored(t, server, Prefix+key); value != want {
				t.Errorf("Redis holds %q under %q, want %q", value, key, want)
			}
		}
		if queue := client.Health().Undelivered; queue.Delivered != limit || queue.Lost != 1 {
			t.Errorf("the queue has %+v", queue)
		}
		time.Sleep(12 * time.Second) // the node remembers delivered deletions for 10 s, in case of a failover
		if left := liveHeap() - empty; left > 4<<20 {
			t.Errorf("the empty queue still takes %d bytes", left)
		}
		runtime.KeepAlive(keys)
	})
}
