package l2

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

const (
	// The pause between passes doubles from firstPause to lastPause.
	firstPause   = 20 * time.Millisecond
	lastPause    = 500 * time.Millisecond
	blockedPause = time.Second // replaces lastPause while Redis refuses the deletions

	// deniedPause is how long a deletion is skipped after an ACL error: see ready.
	deniedPause = 30 * time.Second
)

// start starts or wakes the redelivery loop. The caller holds the lock.
func (u *Undelivered) start() {
	if u.ended != nil {
		u.wake.Give()
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	u.since, u.wake, u.ended, u.stop = time.Now(), background.NewSignal(), make(chan struct{}), stop
	go u.run(ctx, u.wake, u.ended)
}

// Wake ends the pause before the next pass. Call it when a server is reachable again.
func (u *Undelivered) Wake() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.wake.Give()
}

// run makes passes over the queue until it is empty.
func (u *Undelivered) run(ctx context.Context, wake <-chan struct{}, ended chan<- struct{}) {
	defer close(ended)
	var attempts []chan struct{}
	for backoff := (background.Backoff{Min: firstPause}); ; {
		last := u.IsClosing() // nothing is queued after the start of this pass
		attempts = append(attempts, u.takeAttempts()...)
		u.logLost()
		progress, blocked, err := u.send(forAttempts(ctx, attempts))
		if err != nil && ctx.Err() == nil && !u.warned && u.log.Allow(time.Second) {
			u.warned = true // the error that queued a deletion is not logged: it may only say that the caller left
			u.store.Warn(context.Background(), "nearcache: invalidations are pending: they are delivered when Redis accepts them", err)
		}
		u.mu.Lock()
		u.blocked = blocked
		u.mu.Unlock()
		if u.removeMarkers(ctx) || progress {
			backoff.Reset()
		}
		if err != nil || !progress {
			for _, stalled := range attempts {
				close(stalled)
			}
			attempts = nil
		}
		if u.stopIfEmpty() || last && blocked != nil && !u.hasMarkers() {
			return
		}
		if backoff.Max = lastPause; blocked != nil {
			backoff.Max = blockedPause
		}
		select {
		case <-time.After(backoff.Next()):
		case <-wake:
		case <-ctx.Done():
			return
		}
	}
}

// ready returns what a pass sends, and the ACL error for which it skips a prefix. Of the recently denied keys it returns one per
// cache. That is enough to notice a new permission, and complete then makes all of them ready.
func (u *Undelivered) ready() (keys []deletion, prefixes map[string]pendingPrefix, denied error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	recent := func(t time.Time) bool { return !u.IsClosing() && time.Since(t) < deniedPause }
	tried := make(map[string]bool)
	for name, p := range u.keys {
		if recent(p.denied) {
			cache := u.store.Caches.PrefixOf(name)
			if tried[cache] {
				continue
			}
			tried[cache] = true
		}
		keys = append(keys, deletion{name, p.version, p.find})
	}
	for prefix, p := range u.prefixes {
		if recent(p.denied) {
			denied = u.blocked
		} else {
			lists.Put(&prefixes, prefix, *p)
		}
	}
	return keys, prefixes, denied
}

// deletePending is one pass against Redis. It reports whether Redis accepted anything, the value for Undelivered.blocked, and the last error.
func (u *Undelivered) deletePending(ctx context.Context) (progress bool, blocked, failure error) {
	r := u.store
	keys, prefixes, blocked := u.ready()
	down := make(map[*servers.Server]bool)
	for batch := range slices.Chunk(keys, batchKeys) {
		batch = slices.DeleteFunc(batch, func(d deletion) bool { return down[r.Servers.Of("", d.name)] })
		for i, err := range r.Pending.deliver(ctx, batch) {
			switch name := batch[i].name; {
			case err == nil:
				progress = true
			case reply.IsDenied(err):
				blocked, failure = err, err
				u.deny(name)
			case !errors.Is(err, errNoTags):
				failure, down[r.Servers.Of("", name)] = err, true
			}
		}
	}
	if len(down) > 0 {
		return progress, nil, failure
	}
	for prefix, p := range prefixes {
		switch err := r.Scanner.EmptyPrefix(ctx, prefix, p.version, p.spared); {
		case err == nil:
			_ = r.Swept(ctx) // it is queued after a failure
			u.CompletePrefix(prefix, p.version)
			progress = true
		case reply.IsDenied(err):
			blocked, failure = err, err
			u.deny(prefix)
		default:
			return progress, nil, err
		}
	}
	return progress, blocked, failure
}

// removeMarkers deletes the pending markers that are still in Redis, and reports whether it dequeued any.
func (u *Undelivered) removeMarkers(ctx context.Context) (progress bool) {
	var removals []Replacement
	u.mu.Lock()
	for marker, p := range u.markers {
		removal := Replacement{Key: p.key, Expected: marker, TTL: p.stays}
		if p.stays > 0 {
			removal.Data = []byte(marker)
		}
		removals = append(removals, removal)
	}
	u.mu.Unlock()
	u.store.Leases.ReplaceMany(ctx, removals)
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, r := range removals {
		p := u.markers[r.Expected]
		if r.Err == nil {
			p.remaining--
		}
		if r.Replaced || p.remaining == 0 || reply.IsDenied(r.Err) || r.Err != nil && u.IsClosing() {
			delete(u.markers, r.Expected)
			u.Waiting.Add(-1)
			progress = true
		}
	}
	return progress
}

func (u *Undelivered) hasMarkers() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.markers) > 0
}

// logLost logs that deletions were lost since the last call. It logs without the lock, because a log handler may call Stats.
func (u *Undelivered) logLost() {
	var prefix *string
	u.mu.Lock()
	if u.lostPrefix != nil && u.lostLog.Allow(time.Second) {
		prefix, u.lostPrefix = u.lostPrefix, nil
	}
	u.mu.Unlock()
	if prefix != nil {
		u.store.Logger.Error("nearcache: an invalidation is lost: too many are pending, and no loader would restore all items of the cache",
			slog.String("prefix", *prefix), slog.Uint64("lost_total", u.lost.Load()),
			slog.Uint64("lost since Open", u.lost.Load())) // for older log queries
	}
}

// stopIfEmpty reports whether the queue is empty. The loop must then end, because start no longer tracks it.
func (u *Undelivered) stopIfEmpty() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.keys)+len(u.prefixes)+len(u.markers) == 0 && u.warned {
		after := time.Since(u.since)
		u.warned = false
		u.mu.Unlock() // see logLost
		u.store.Logger.Info("nearcache: all pending invalidations are delivered",
			slog.Uint64("delivered_total", u.delivered.Load()), slog.Duration("after", after),
			slog.Uint64("delivered since Open", u.delivered.Load())) // for older log queries
		u.mu.Lock()
	}
	if len(u.keys)+len(u.prefixes)+len(u.markers) > 0 {
		return false
	}
	u.stop()
	u.since, u.ended = time.Time{}, nil
	return true
}

// IsClosing reports whether Close has begun.
func (u *Undelivered) IsClosing() bool { return u.closing.Load() }

// Close waits until the queue is empty or ctx ends, and returns an error that lists what is left. Everything gets one
// attempt even after ctx has ended, and denied deletions get no more. Nothing is awaited beyond the end of grace.
func (u *Undelivered) Close(ctx, grace context.Context) error {
	u.mu.Lock()
	u.closing.Store(true)
	u.wake.Give()
	ended, stop := u.ended, u.stop
	u.mu.Unlock()
	if ended == nil {
		return nil
	}
	attempt := u.Attempt("")
	_ = background.Wait(ctx, ended) // the queue shows what is left
	attempt.Wait(grace)
	if u.hasMarkers() {
		_ = background.Wait(grace, ended)
	}
	stop()
	_ = background.Wait(grace, ended) // a command on an exclusive connection cannot be cancelled
	u.mu.Lock()
	defer u.mu.Unlock()
	left := len(u.keys) + len(u.prefixes)
	if left == 0 {
		return nil
	}
	examples := append(slices.Sorted(maps.Keys(u.prefixes)), slices.Sorted(maps.Keys(u.keys))[:min(10, len(u.keys))]...)
	return fmt.Errorf("nearcache: %d invalidations are still pending, and other nodes may read stale values under %.200q: %w",
		left, examples, cmp.Or(background.Cause(ctx), u.blocked))
}
