package inflight

import (
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// Waiters lets loads wait for the next invalidation of a key, such as the end of another node's lease. The zero value
// is ready.
type Waiters struct {
	count atomic.Int32 // lets Wake, which every invalidation calls, skip the lock while nobody waits
	mu    sync.Mutex
	byKey map[localcache.Key]*waiter
}

type waiter struct {
	woken chan struct{}
	count int
}

// Add returns a channel that the next Wake of the key, or WakeAll, closes. The caller must call release.
func (w *Waiters) Add(k localcache.Key) (woken <-chan struct{}, release func()) {
	w.count.Add(1)
	w.mu.Lock()
	defer w.mu.Unlock()
	entry := w.byKey[k]
	if entry == nil {
		entry = &waiter{woken: make(chan struct{})}
		lists.Put(&w.byKey, k, entry)
	}
	entry.count++
	return entry.woken, func() {
		w.count.Add(-1)
		w.mu.Lock()
		defer w.mu.Unlock()
		if entry.count--; entry.count == 0 && w.byKey[k] == entry {
			delete(w.byKey, k)
		}
	}
}

// Wake wakes the waiters of one key.
func (w *Waiters) Wake(k localcache.Key) {
	if w.count.Load() == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if entry := w.byKey[k]; entry != nil {
		close(entry.woken)
		delete(w.byKey, k)
	}
}

// WakeAll wakes every waiter. Call it when invalidations may have been lost.
func (w *Waiters) WakeAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, entry := range w.byKey {
		close(entry.woken)
	}
	clear(w.byKey)
}
