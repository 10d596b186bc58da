package pending

import (
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// ReadyKeys yields the keys that a pass sends, in batches, which may be empty. It holds the lock only while it collects
// one batch. A key that is queued meanwhile may be left to the next pass.
//
// Of the keys that the ACL has recently denied, readyKeys yields only one per cache. That is enough to notice a new
// permission, and the method Complete then makes all of them ready.
func (q *Queue) ReadyKeys(yield func([]Deletion) bool) {
	var batch []Deletion
	visited, tried := 0, make(map[string]bool)
	q.mu.Lock()
	for name, p := range q.keys { // the map may change while the lock is released, which range allows
		ready := true
		if q.skips(p.Denied) {
			cache := q.config.PrefixOf(name)
			ready = !tried[cache]
			tried[cache] = true
		}
		if ready {
			batch = append(batch, p.snapshot(name))
		}
		if visited++; visited%batchKeys == 0 {
			q.mu.Unlock()
			if !yield(batch) {
				return
			}
			batch = nil
			q.mu.Lock()
		}
	}
	q.mu.Unlock()
	yield(batch)
}

// ReadyPrefixes returns the pending prefixes that a pass should delete, with their versions. If it skips a prefix that
// the ACL has recently denied, it also returns that error.
func (q *Queue) ReadyPrefixes() (versions map[string]int, denied error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for prefix, p := range q.prefixes {
		if q.skips(p.Denied) {
			denied = q.blocked
		} else {
			lists.Put(&versions, prefix, p.version)
		}
	}
	return versions, denied
}

// Deny records an ACL error for a pending key or prefix.
func (q *Queue) Deny(name string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if p := q.keys[name]; p != nil {
		p.Denied = time.Now()
	} else if p := q.prefixes[name]; p != nil {
		p.Denied = time.Now()
	}
}

// skips reports whether a pass should leave out a deletion that the ACL last denied at the given time. During Close,
// nothing is left out.
func (q *Queue) skips(denied time.Time) bool {
	return !denied.IsZero() && !q.IsClosing() && time.Since(denied) < deniedPause
}

// Since returns when the retry loop has started. Only Config.Pass may call it.
func (q *Queue) Since() time.Time { return q.since }
