package l2

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// lateWrites holds the writes of values that go on after their callers have left. A later write of the same key
// succeeds on this node only after them. Otherwise:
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

// AwaitLateWrites waits for the late writes that keys have now, until ctx ends or for RemoteTimeout. It returns nil, or
// one result per key. After an error, the caller still sends its write, but must report that error in place of a
// success. So writes that fail anyway never queue behind each other.
func (r *Store) AwaitLateWrites(ctx context.Context, keys ...string) (failures []error) {
	earlier := r.late.of(keys)
	if earlier == nil {
		return nil
	}
	ctx, cancel := background.WithTimeout(ctx, r.RemoteTimeout)
	defer cancel()
	return lists.Map(earlier, func(ended chan struct{}) error {
		if ended == nil {
			return nil
		}
		select {
		case <-ended: // it counts even if another key has used up the time
			return nil
		default:
		}
		if err := background.Wait(ctx, ended); err != nil {
			return fmt.Errorf("an earlier write of the key has no reply yet, and may overwrite this one: %w", err)
		}
		return nil
	})
}

// beginLate records that a write of values goes on without its caller, until end is called.
func (r *Store) beginLate(keys ...string) (end func()) {
	kept := lists.Filter(keys, r.Caches.KeepsLateValue)
	if len(kept) == 0 {
		return func() {}
	}
	return r.late.add(kept)
}

// of returns the newest late write of each key, or nil if no key has one.
func (l *lateWrites) of(keys []string) []chan struct{} {
	if l.count.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ofLocked(keys)
}

func (l *lateWrites) ofLocked(keys []string) []chan struct{} {
	if !slices.ContainsFunc(keys, func(key string) bool { return l.newest[key] != nil }) {
		return nil
	}
	return lists.Map(keys, func(key string) chan struct{} { return l.newest[key] })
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
			if other != nil {
				<-other
			}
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
