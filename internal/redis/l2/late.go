package l2

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// lateWrites holds the writes of values that go on after their callers have left. This node's later writes of the same
// keys wait for them. Otherwise:
//
//  1. A Set times out, while its goroutine waits for a connection or for room in its queue.
//  2. Redis answers again, and acknowledges the caller's next Set.
//  3. The first Set arrives, and overwrites the newer value.
//
// A cache with a loader deletes the key after step 3, so its writes are not listed: see Caches.KeepsLateValue.
type lateWrites struct {
	count atomic.Int64 // len(newest); while it is 0, writes skip the lock

	mu     sync.Mutex
	newest map[string]chan struct{} // by key; closed when that write and the key's earlier ones have ended
}

// earlierWrites are the late writes for which one write must wait.
type earlierWrites []chan struct{}

// of returns the late writes of keys. Call it before the caller of the new write can leave, so that the new write never
// waits for a later one.
func (l *lateWrites) of(keys ...string) earlierWrites {
	if l.count.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ofLocked(keys)
}

func (l *lateWrites) ofLocked(keys []string) (earlier earlierWrites) {
	for _, key := range keys {
		if ended := l.newest[key]; ended != nil {
			earlier = append(earlier, ended)
		}
	}
	return slices.Compact(earlier)
}

// add lists a write of keys until end is called. end waits for the earlier writes of those keys.
func (l *lateWrites) add(keys []string) (end func()) {
	ended := make(chan struct{})
	l.mu.Lock()
	defer l.mu.Unlock()
	earlier := l.ofLocked(keys)
	for _, key := range keys {
		lists.Put(&l.newest, key, ended)
	}
	l.count.Store(int64(len(l.newest)))
	return func() {
		for _, other := range earlier {
			<-other
		}
		l.remove(keys, ended)
		close(ended)
	}
}

func (l *lateWrites) remove(keys []string, ended chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range keys {
		if l.newest[key] == ended {
			delete(l.newest, key)
		}
	}
	if len(l.newest) == 0 {
		l.newest = nil // a map keeps the memory of its largest size
	}
	l.count.Store(int64(len(l.newest)))
}

// await waits for the writes. After an error, the new write must not be sent. So the writes of a key cannot pile up.
func (earlier earlierWrites) await(ctx context.Context, timeout time.Duration) error {
	if len(earlier) == 0 {
		return nil
	}
	ctx, cancel := background.WithTimeout(ctx, timeout)
	defer cancel()
	for _, ended := range earlier {
		if err := background.Wait(ctx, ended); err != nil {
			return fmt.Errorf("an earlier write of the key has no reply yet: %w", err)
		}
	}
	return nil
}

// beginLate records that a write of values goes on without its caller, until end is called.
func (r *Store) beginLate(keys ...string) (end func()) {
	kept := lists.Filter(keys, r.Caches.KeepsLateValue)
	if len(kept) == 0 {
		return func() {}
	}
	return r.late.add(kept)
}
