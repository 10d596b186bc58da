package l2

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

const (
	// lossWindow is how long a primary must go on answering after an invalidation before the node forgets it.
	lossWindow = 10 * time.Second
	// maxRemembered limits how long an invalidation waits for an unreachable primary or its successor.
	maxRemembered = 5 * time.Minute

	sampleInterval = time.Second            // between two INFO commands to a primary
	watchInterval  = 100 * time.Millisecond // between two checks for a failover, which send no command
)

// A watcher is the goroutine of one journal. While the journal's primary lasts, the watcher samples it and forgets old
// invalidations. After a failover, it repeats those that the successor may lack.
type watcher struct {
	*Acknowledged
	journal  *journal
	samples  []servers.ReplicationSample // oldest first, within lossWindow of the newest
	reported bool                        // report has run
}

func (w *watcher) run(ctx context.Context) {
	sampled := time.Now()
	for !w.isReplaced() {
		if time.Since(sampled) >= sampleInterval {
			sampled = time.Now()
			w.sample(ctx)
		}
		if w.endIfEmpty() || !w.pause(ctx) {
			return
		}
	}
	successor, ok := w.sampleSuccessor(ctx)
	for !ok {
		if !w.pause(ctx) {
			return
		}
		successor, ok = w.sampleSuccessor(ctx)
	}
	proven := w.replicatedBefore(successor)
	w.report(w.repeat(proven), proven)

	// Commands that overlapped the failover still add invalidations. A new journal would report the failover again.
	for replaced := time.Now(); time.Since(replaced) < lossWindow || !w.endIfEmpty(); {
		if !w.pause(ctx) {
			return
		}
		w.repeat(proven)
	}
}

// isReplaced reports whether the journal's primary has left the topology, or its address leads to another process.
func (w *watcher) isReplaced() bool {
	s := w.journal.server
	runID := s.RunID()
	return !s.InTopology() || runID != "" && runID != w.journal.runID
}

// pause waits for the next check, and then drops the invalidations that have reached maxRemembered. It reports false
// after Close.
func (w *watcher) pause(ctx context.Context) bool {
	if background.Pause(ctx, watchInterval) != nil {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	limit := localcache.Now().Add(-maxRemembered)
	for i := w.journal.oldest(); i != nil && i.at < limit; i = w.journal.oldest() {
		w.drop(i)
	}
	return true
}

// sample asks the primary for its position. If the same process answers, sample forgets the invalidations that are
// older than lossWindow. So none is forgotten while the primary is unreachable.
func (w *watcher) sample(ctx context.Context) {
	j := w.journal
	sample, ok := j.server.SampleReplication(ctx)
	if !ok || w.isReplaced() {
		return
	}
	settled := sample.Began.Add(-lossWindow)
	w.samples = slices.DeleteFunc(w.samples, func(s servers.ReplicationSample) bool { return s.Began < settled })
	w.samples = append(w.samples, sample)

	w.mu.Lock()
	defer w.mu.Unlock()
	for i := j.oldest(); i != nil && i.at < settled; i = j.oldest() {
		w.remove(i)
	}
	if j.lastDropped < settled {
		j.dropped = false
	}
}

// endIfEmpty removes the journal if a failover would leave nothing to repeat or report. The watcher must then end.
func (w *watcher) endIfEmpty() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.journal.oldest() != nil || w.journal.dropped && !w.reported {
		return false
	}
	delete(w.journals, w.journal.origin)
	if len(w.byName) == 0 {
		w.byName = nil // a map keeps the memory of its largest size
	}
	return true
}

// sampleSuccessor samples the new owner of the journal's keys. It reports false until that server is open and answers.
func (w *watcher) sampleSuccessor(ctx context.Context) (servers.ReplicationSample, bool) {
	w.mu.Lock()
	successor := w.store.Servers.Of("", w.journal.lastKey)
	w.mu.Unlock()
	if successor.IsPlaceholder() {
		return servers.ReplicationSample{}, false
	}
	return successor.SampleReplication(ctx)
}

// replicatedBefore returns an instant before which all acknowledged writes have provably reached the successor.
func (w *watcher) replicatedBefore(successor servers.ReplicationSample) localcache.Instant {
	for _, sample := range slices.Backward(w.samples) {
		if successor.Contains(sample) {
			return sample.Began
		}
	}
	return math.MinInt64
}

// repeat empties the journal, except for the invalidations that must wait. It queues those from proven onward as
// pending deletions, and returns their number.
func (w *watcher) repeat(proven localcache.Instant) (repeated int) {
	for batch := range slices.Chunk(w.listed(), batchKeys) { // release the lock between batches: writes need it too
		w.mu.Lock()
		for _, i := range batch {
			if w.byName[i.name] != i || w.mustWait(i) {
				continue
			}
			w.remove(i)
			if i.at >= proven && w.queue(i) {
				repeated++
			}
		}
		w.mu.Unlock()
	}
	w.Repeated.Add(uint64(repeated))
	return repeated
}

// mustWait reports whether a plain write holds an invalidation, or its key has no open owner. Such a key's repeat would
// be remembered for the placeholder, and so be repeated without end. The caller holds the lock.
func (w *watcher) mustWait(i *invalidation) bool {
	return i.writers > 0 || w.store.Servers.Of("", i.key).IsPlaceholder()
}

// listed returns the journal's invalidations.
func (w *watcher) listed() (all []*invalidation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for e := w.journal.invalidations.Front(); e != nil; e = e.Next() {
		all = append(all, e.Value.(*invalidation))
	}
	return all
}

// queue makes an invalidation pending again, if its cache is still open. The caller holds the lock, so that a plain
// write finds the invalidation either remembered or pending.
func (w *watcher) queue(i *invalidation) (queued bool) {
	caches := w.store.Caches
	if name, ok := caches.Repeatable(i.key); !ok || name != i.name {
		return false
	}
	pending := deletionWith(i.gone)
	pending.find = caches.Finder(i.key)
	queued = w.store.Undelivered.enqueueDeletions(pending, i.name)
	caches.Forget(i.key) // the next read or write asks Redis, and so delivers the deletion first
	return queued
}

// report logs a failover. The placeholder is no server that has failed, so its repeats are only counted.
func (w *watcher) report(repeated int, proven localcache.Instant) {
	j := w.journal
	w.reported = true
	if j.server.IsPlaceholder() {
		return
	}
	w.mu.Lock()
	lost, until := j.dropped && j.lastDropped >= proven, j.lastDropped
	w.mu.Unlock()

	server, count := slog.String("server", j.server.Node.Address), slog.Int("repeated", repeated)
	if lost {
		w.store.Logger.Error("nearcache: a failover may have lost invalidations that this node no longer remembers: "+
			"repeat those from before the logged time", server, count, slog.Time("until", until.Time()))
		return
	}
	w.store.Logger.Info("nearcache: a primary was replaced or restarted, so recent invalidations are repeated",
		server, count)
}
