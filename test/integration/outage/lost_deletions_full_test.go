//go:build full

package outage_test

import (
	"runtime"
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The figures are those of docs/design/edge-cases.md#sizes.
func TestRememberedInvalidationsAtTheirLimit(t *testing.T) {
	const limit, bytesPerKey = 100_000, 200
	liveHeap := func() int64 {
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	VirtualAlone(t, func(t *testing.T) {
		f := newFailoverFleet(t, "0", "1")
		cache, keys := NewCache(t, f.writer, f.config()), Numbered("", limit+1)
		Want(t, cache, "0", "old")
		Want(t, cache, "1", "old")
		lagging := f.replica()
		f.commit("new", "0", "1")

		empty := liveHeap()
		Check(t, cache.DeleteMany(t.Context(), keys))
		perKey := (liveHeap()-empty)/limit - int64(len(Prefix+"99999"))
		t.Logf("a key takes %d bytes besides its name", perKey)
		if perKey > bytesPerKey {
			t.Errorf("that is more than %d", bytesPerKey)
		}
		f.promote(t, lagging)
		Want(t, cache, "0", "old") // the oldest key was dropped
		Want(t, cache, "1", "new")
		f.wantRepeated(t, limit)
		f.wantLogged(t, droppedLog, 1)

		// Dropped keys that have provably replicated are not reported.
		Check(t, cache.DeleteMany(t.Context(), keys))
		time.Sleep(2 * time.Second)
		f.promote(t, f.replica())
		f.wantRepeated(t, limit)
		f.wantLogged(t, droppedLog, 1)
		time.Sleep(15 * time.Second)
		if left := liveHeap() - empty; left > limit*bytesPerKey/4 {
			t.Errorf("%d bytes remain after the last invalidation is forgotten", left)
		}
		runtime.KeepAlive(keys)
	})
}
