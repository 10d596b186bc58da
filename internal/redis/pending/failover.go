package pending

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

const (
	// lossWindow is how long a primary must go on answering after an invalidation before the node may forget it.
	lossWindow = 10 * time.Second
	// maxRemembered limits how long an invalidation waits for replicas, an unreachable primary or its successor.
	maxRemembered = 5 * time.Minute

	sampleInterval = time.Second            // between two INFO commands to a primary
	watchInterval  = 100 * time.Millisecond // between two checks for a failover, which send no command
)

// A watcher is the goroutine of one journal. While the journal's primary lasts, the watcher samples it and forgets old
// invalidations. After a failover, it repeats those that the successor may lack.
type watcher struct {
	*acknowledged
	journal    *journal
	samples    []servers.ReplicationSample // oldest first, back to the oldest invalidation
	replicated localcache.Instant          // the replicas have acknowledged the invalidations before this
	reported   bool                        // report has run
}

func (w *watcher) run(ctx context.Context) {
	sampled := time.Now()
	for !w.isReplaced() {
		if time.Since(sampled) >= sampleInterval && w.needsSample() {
			sampled = time.Now()
			w.sample(ctx)
		}
		if w.endIfEmpty() || !w.pause(ctx) {
			return
		}
	}
	w.markReplaced()
	successor, ok := w.sampleSuccessor(ctx)
	for !ok {
		if !w.pause(ctx) {
			return
		}
		successor, ok = w.sampleSuccessor(ctx)
	}
	since := w.lostSince(successor)
	w.report(w.repeat(ctx, since), since, successor)

	// Commands that overlapped the failover still add invalidations. A new journal would report the failover again.
	for replaced := time.Now(); time.Since(replaced) < lossWindow || !w.endIfEmpty(); {
		if !w.pause(ctx) {
			return
		}
		w.repeat(ctx, since)
	}
}

// isReplaced reports whether the journal's primary has left the topology, or its address leads to another process.
// Neither is true of a primary that is demoted and promoted again before the node has reached its successor.
func (w *watcher) isReplaced() bool {
	s := w.journal.server
	runID := s.RunID()
	return !s.InTopology() || runID != "" && runID != w.journal.runID
}

func (w *watcher) markReplaced() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.journal.replaced = true
}

// pause waits for the next check, and then drops the invalidations that have reached maxRemembered. It reports false
// after StopWatchingFailovers.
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

// needsSample is false if the journal only waits to report dropped invalidations, and has the samples to judge them.
// Otherwise an idle node would sample a primary that has lost its replicas without end.
func (w *watcher) needsSample() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.journal.oldest() != nil || len(w.samples) == 0 {
		return true
	}
	return w.samples[len(w.samples)-1].Began.Sub(w.journal.lastDropped) <= lossWindow
}

// sample asks the primary for its position. If the same process answers, sample forgets the invalidations that are
// older than lossWindow and have replicated. So none is forgotten while the primary is unreachable, or cut off from its
// replicas.
func (w *watcher) sample(ctx context.Context) {
	j := w.journal
	sample, ok := j.server.SampleReplication(ctx)
	if !ok || w.isReplaced() {
		return
	}
	w.samples = append(w.samples, sample)
	for _, earlier := range w.samples {
		if sample.HasReplicated(earlier) {
			w.replicated = max(w.replicated, earlier.Began)
		}
	}
	settled := min(w.replicated, sample.Began.Add(-lossWindow))
	oldest := max(settled, sample.Began.Add(-maxRemembered))
	w.samples = slices.DeleteFunc(w.samples, func(s servers.ReplicationSample) bool { return s.Began < oldest })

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
	delete(w.journals, w.journal)
	if w.byOrigin[w.journal.Origin] == w.journal {
		delete(w.byOrigin, w.journal.Origin)
	}
	if len(w.byName) == 0 {
		w.byName = nil // a map keeps the memory of its largest size
	}
	return true
}

// sampleSuccessor samples the new owner of the journal's keys. It reports false until that server is open and answers.
func (w *watcher) sampleSuccessor(ctx context.Context) (servers.ReplicationSample, bool) {
	w.mu.Lock()
	successor := w.store.Owner(w.journal.lastKey)
	w.mu.Unlock()
	if successor.IsPlaceholder() {
		return servers.ReplicationSample{}, false
	}
	return successor.SampleReplication(ctx)
}

// lostSince returns the instant from which the successor may lack acknowledged writes. A successor with another history
// shows nothing, so only lossWindow counts, even if two failovers have passed and lost more. It may be a lone server
// that has restarted without loss. After a backup, such a server has a backlog that no replica acknowledges.
func (w *watcher) lostSince(successor servers.ReplicationSample) localcache.Instant {
	for _, sample := range slices.Backward(w.samples) {
		if successor.Contains(sample) {
			return sample.Began
		}
	}
	if n := len(w.samples); n > 0 && !successor.Continues(w.samples[n-1]) {
		return w.samples[n-1].Began.Add(-lossWindow)
	}
	return math.MinInt64
}

// repeat empties the journal, except for the invalidations that must wait. It queues those that the successor may lack
// as pending deletions, and returns their number.
func (w *watcher) repeat(ctx context.Context, since localcache.Instant) (repeated int) {
	var stored []*invalidation
	for batch := range slices.Chunk(w.listed(), repeatBatchKeys) { // unlock between batches: writes need the lock too
		w.mu.Lock()
		for _, i := range batch {
			switch {
			case !w.isDue(i):
			case i.at < since:
				w.remove(i)
			case i.sum != 0:
				stored = append(stored, i)
			default:
				w.remove(i)
				if w.queue(i) {
					repeated++
				}
			}
		}
		w.mu.Unlock()
	}
	repeated += w.repeatStored(ctx, stored) // last, so that its round trips delay no deletion
	w.Repeated.Add(uint64(repeated))
	return repeated
}

// isDue reports whether an invalidation is still remembered, and its key has an open owner. Without one, its repeat
// would be remembered for the placeholder, and so be repeated without end. The caller holds the lock.
func (w *watcher) isDue(i *invalidation) bool {
	return w.byName[i.name] == i && !w.store.Owner(i.key).IsPlaceholder()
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

// queue makes an invalidation pending again, if its cache is still open. The caller holds the lock.
func (w *watcher) queue(i *invalidation) (queued bool) {
	if name, ok := w.store.Repeatable(i.key); !ok || name != i.name {
		return false
	}
	return w.store.Queue(i.key, i.name, w.store.Prepare(i.key, i.gone))
}

// report logs a failover. The placeholder is no server that has failed, so its repeats are only counted.
func (w *watcher) report(repeated int, since localcache.Instant, successor servers.ReplicationSample) {
	j := w.journal
	w.reported = true
	if j.server.IsPlaceholder() {
		return
	}
	w.mu.Lock()
	lost, until := j.dropped && j.lastDropped >= since, j.lastDropped
	w.mu.Unlock()

	server, count := slog.String("server", j.server.Address()), slog.Int("repeated", repeated)
	restarted := j.server.InTopology() && !successor.WasPromoted()
	switch {
	case !lost:
		w.logger.Info("nearcache: a primary was replaced or restarted, so recent invalidations are repeated",
			server, count)
	case restarted:
		w.logger.Warn("nearcache: Redis has restarted, and this node no longer remembers its last invalidations: "+
			"repeat them only if Redis has kept its data but lost its last writes",
			server, count, slog.Time("until", until.Time()))
	default:
		w.logger.Error("nearcache: a failover may have lost invalidations that this node no longer remembers: "+
			"repeat those from before the logged time", server, count, slog.Time("until", until.Time()))
	}
}
