package pending

import (
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// A Pass is one round of the retry loop. It tells Config.Deliver what to send.
//
// A new key or marker starts a pass at once, because its server may be healthy. That pass is partial: it leaves out the
// keys and markers that an earlier pass has had. Otherwise an outage would take time quadratic in their number.
type Pass struct {
	queue   *Queue
	partial bool
	newKeys map[string]*Entry // those of a partial pass
}

// beginPass returns the next pass. It is partial unless full is set, or Wake has been called.
func (q *Queue) beginPass(full bool) Pass {
	q.mu.Lock()
	defer q.mu.Unlock()
	pass := Pass{queue: q, partial: !full && !q.retryAll, newKeys: q.newKeys}
	q.newKeys, q.retryAll = nil, false
	return pass
}

// Keys yields the keys that a pass sends, in batches, which may be empty. It holds the lock only while it collects
// one batch. A key that is queued meanwhile may be left to the next pass.
//
// Of the keys that the ACL has recently denied, Keys yields only one per cache. That is enough to notice a new
// permission, and Queue.Complete then makes all of them ready.
func (pass Pass) Keys(yield func([]Deletion) bool) {
	q := pass.queue
	var batch []Deletion
	visited, tried := 0, make(map[string]bool)
	q.mu.Lock()
	keys := q.keys
	if pass.partial {
		keys = pass.newKeys
	}
	for name, p := range keys { // the map may change while the lock is released, which range allows
		if q.keys[name] != p { // a new key has left the queue since the pass began
			continue
		}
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

// Prefixes returns the prefixes that a pass deletes. If it skips a prefix that the ACL has recently denied, it also
// returns that error.
func (pass Pass) Prefixes() (ready []Prefix, denied error) {
	q := pass.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	for prefix, p := range q.prefixes {
		if q.skips(p.denied) {
			denied = q.blocked
		} else {
			ready = append(ready, Prefix{Name: prefix, queue: q, version: p.version})
		}
	}
	return ready, denied
}

// Deny records an ACL error for a pending key or prefix.
func (pass Pass) Deny(name string) {
	q := pass.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if p := q.keys[name]; p != nil {
		p.Denied = localcache.Now()
	} else if p := q.prefixes[name]; p != nil {
		p.denied = localcache.Now()
	}
}

// skips reports whether a pass should leave out a deletion that the ACL last denied at the given time. During Close,
// nothing is left out.
func (q *Queue) skips(denied localcache.Instant) bool {
	return denied != 0 && !q.IsClosing() && localcache.Now().Sub(denied) < deniedPause
}

// Age returns how long the retry loop has been running.
func (pass Pass) Age() time.Duration { return time.Since(pass.queue.since) }
