package pending

import (
	"container/list"
	"context"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// acknowledged remembers the invalidations that Redis has recently acknowledged, so that failover.go can repeat them.
// Redis replicates asynchronously, so without the repeat:
//
//  1. The primary acknowledges DEL k, and is replaced before its replica has received that command.
//  2. The new primary still holds the old value of k, and every node serves it until its TTL ends.
//
// A repeat is always a deletion, so only the keys of caches that may hold copies are remembered: see
// RepeatStore.Repeatable.
type acknowledged struct {
	Repeated atomic.Uint64 // invalidations that were queued again, since Open

	store    RepeatStore
	logger   *slog.Logger
	running  context.Context // ends with StopWatchingFailovers
	stop     context.CancelFunc
	watchers sync.WaitGroup

	mu       sync.Mutex // taken before the lock of pending.Queue
	byName   map[string]*invalidation
	journals map[*journal]bool
	byOrigin map[Origin]*journal // the journals that take new invalidations
	bytes    int                 // the total of invalidation.size
}

// rememberedLimit bounds the invalidations of a node, and separately its second deletions.
var rememberedLimit = Limit{Keys: 100_000, Bytes: 16 << 20}

// An Origin is the process of a primary that a command is sent to. runID is "" if it is unknown.
type Origin struct {
	server Primary
	runID  string
}

// isPrimary reports whether the origin is known to be a current primary.
func (o Origin) isPrimary() bool { return o.server.InTopology() && o.server.RunID() == o.runID }

// An invalidation is the latest acknowledged invalidation of an item.
type invalidation struct {
	key, name string             // see RepeatStore.Repeatable
	at        localcache.Instant // after the acknowledgement
	gone      time.Duration      // see l2.Store.Delete
	sum       checksum           // of the value that Repeats.WriteThrough has written; otherwise 0

	journal *journal
	element *list.Element
}

func (i *invalidation) size() int { return namesSize(i.key, i.name) }

// namesSize returns the bytes of a key and its name, which share their memory unless the item has tags.
func namesSize(key, name string) int {
	if name == key {
		return len(key)
	}
	return len(key) + len(name)
}

// A journal holds the invalidations of one origin. acknowledged.mu guards it.
type journal struct {
	Origin
	invalidations list.List // oldest first
	lastKey       string    // after a failover, the owner of this key is the successor
	replaced      bool      // the watcher has seen a failover, and repeats whatever the journal gets

	dropped     bool               // an invalidation that a failover can still lose was dropped because of a limit
	lastDropped localcache.Instant // when the newest of those was acknowledged
}

// oldest returns the journal's oldest invalidation, or nil.
func (j *journal) oldest() *invalidation {
	if front := j.invalidations.Front(); front != nil {
		return front.Value.(*invalidation)
	}
	return nil
}

// OriginOf returns the process that a command for a primary is about to reach. Call it before sending the command. If a
// failover overlaps the command, the former primary may have acknowledged it.
func OriginOf(server Primary) Origin { return Origin{server: server, runID: server.RunID()} }

// OriginsOf is OriginOf for the owner of each key.
func (a *acknowledged) OriginsOf(keys []string) []Origin {
	var last Origin
	return lists.Map(keys, func(key string) Origin {
		if s := a.store.Owner(key); s != last.server {
			last = OriginOf(s)
		}
		return last
	})
}

// Remember records an acknowledged invalidation, if its key can be repeated.
func (a *acknowledged) Remember(key string, gone time.Duration, from Origin) {
	a.rememberWrite(invalidation{key: key, gone: gone}, from, math.MinInt64)
}

// rememberWrite is Remember for an invalidation that may have a checksum. Its command was sent after began.
func (a *acknowledged) rememberWrite(latest invalidation, from Origin, began localcache.Instant) {
	name, ok := a.store.Repeatable(latest.key)
	if !ok || !a.store.MayFailOver() {
		return
	}
	if from.runID == "" { // the command may have opened the first connection
		from.runID = from.server.RunID()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.running.Err() != nil {
		return
	}
	latest.name = name
	if earlier := a.byName[name]; earlier != nil {
		latest.gone = max(latest.gone, earlier.gone) // a failover may lose the tombstone of an earlier Forget too
		if overlaps := earlier.at >= began; overlaps {
			latest.sum = 0 // Redis may have executed the other command last, and then this value is outdated
		}
		a.remove(earlier)
	}
	a.add(latest, from)
	for len(a.byName) > rememberedLimit.Keys || a.bytes > rememberedLimit.Bytes {
		a.drop(a.longestJournal().oldest())
	}
}

// journalOf returns the journal of an origin, and starts its watcher if it is new. A primary that has returned after a
// failover gets a new journal. The caller holds the lock.
func (a *acknowledged) journalOf(from Origin) *journal {
	j := a.byOrigin[from]
	if j == nil || j.replaced && from.isPrimary() {
		j = &journal{Origin: from}
		lists.Put(&a.journals, j, true)
		lists.Put(&a.byOrigin, from, j)
		w := &watcher{acknowledged: a, journal: j, replicated: math.MinInt64}
		a.watchers.Go(func() { w.run(a.running) })
	}
	return j
}

// longestJournal returns the journal that gives way at the limit. So a busy shard does not displace the few keys of an
// unreachable one. The caller holds the lock.
func (a *acknowledged) longestJournal() (longest *journal) {
	for j := range a.journals {
		if longest == nil || j.invalidations.Len() > longest.invalidations.Len() {
			longest = j
		}
	}
	return longest
}

// add appends an invalidation to the journal of an origin, as acknowledged now. The caller holds the lock.
func (a *acknowledged) add(i invalidation, from Origin) {
	i.at = localcache.Now()
	i.journal = a.journalOf(from)
	i.element = i.journal.invalidations.PushBack(&i)
	i.journal.lastKey = i.key
	lists.Put(&a.byName, i.name, &i)
	a.bytes += i.size()
}

// remove undoes add. The caller holds the lock.
func (a *acknowledged) remove(i *invalidation) {
	i.journal.invalidations.Remove(i.element)
	delete(a.byName, i.name)
	a.bytes -= i.size()
}

// drop removes a journal's oldest invalidation, although a failover can still lose it. The caller holds the lock.
func (a *acknowledged) drop(oldest *invalidation) {
	oldest.journal.dropped = true
	oldest.journal.lastDropped = oldest.at
	a.remove(oldest)
}

// StopWatchingFailovers forgets all invalidations, and repeats none afterwards. It waits for the watchers until ctx
// ends, because a log handler may block one.
func (a *acknowledged) StopWatchingFailovers(ctx context.Context) {
	a.mu.Lock()
	a.stop()
	for _, i := range a.byName {
		a.remove(i)
	}
	a.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		a.watchers.Wait()
		close(ended)
	}()
	_ = background.Wait(ctx, ended) // nothing is lost if a watcher ends later
}
