package pending

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A pendingMarker is a lease or a lock that nobody holds, but that may be in Redis, for example after a timeout. It is
// removed so that other nodes do not wait for it.
type pendingMarker struct {
	key       string
	stays     time.Duration // 0 deletes the key; otherwise it gets this TTL, which passes on l2.Lock.Dirty
	remaining int           // attempts left; the first may overtake the command that sets the marker
}

// A Removal is a marker to remove. Config.RemoveMarkers fills in the last three fields.
type Removal struct {
	Key, Marker string
	Stays       time.Duration // see pendingMarker

	Removed     bool
	Err         error
	Unsupported bool // a retry cannot help
}

// EnqueueMarker queues the removal of a lease or a lock that nobody holds. For stays, see pendingMarker.
func (q *Queue) EnqueueMarker(key, marker string, stays time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	// The marker is queued already, perhaps because the retry loop has just failed to remove it. Do not wake the
	// loop, or it would retry without a pause.
	if p := q.markers[marker]; p != nil {
		p.remaining = markerAttempts
	} else if len(q.markers) < maxMarkers {
		q.size.Add(1)
		q.markers[marker] = &pendingMarker{key: key, stays: stays, remaining: markerAttempts}
		lists.Put(&q.newMarkers, marker, q.markers[marker])
		q.start()
	}
}

// removeMarkers removes the queued leases and locks that nobody holds from Redis, and reports whether it dequeued any.
func (q *Queue) removeMarkers(ctx context.Context, pass Pass) (progress bool) {
	var removals []Removal
	q.mu.Lock()
	markers := q.markers
	if pass.partial {
		markers = q.newMarkers
	}
	q.newMarkers = nil
	for marker, p := range markers {
		removals = append(removals, Removal{Key: p.key, Marker: marker, Stays: p.stays})
	}
	q.mu.Unlock()
	q.config.RemoveMarkers(ctx, removals)
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range removals {
		p := q.markers[r.Marker]
		if r.Err == nil {
			p.remaining--
		}
		// If the server lacks scripts or the ACL denies them, a retry cannot help. The marker expires by itself.
		giveUp := r.Unsupported || r.Err != nil && q.IsClosing()
		if r.Removed || p.remaining == 0 || giveUp {
			delete(q.markers, r.Marker)
			q.size.Add(-1)
			progress = true
		}
	}
	return progress
}

func (q *Queue) hasMarkers() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.markers) > 0
}
