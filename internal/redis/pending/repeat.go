package pending

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A RepeatStore is all that Repeats know of Redis and the caches.
type RepeatStore interface {
	Owner(key string) Primary
	MayFailOver() bool
	// Repeatable reports whether the key's open cache may hold copies. name identifies the item.
	Repeatable(key string) (name string, ok bool)
	// IsUnopened reports whether a key belongs to no open cache, so that only Redis can tell whether it holds a copy.
	IsUnopened(key string) bool
	// Prepare returns the deletion that repeats a key's invalidation, and Queue makes it pending.
	Prepare(key string, gone time.Duration) Entry
	Queue(key, name string, entry Entry) (queued bool)
	// NewTicket makes WaitPending wait for a second deletion.
	NewTicket() Ticket
	// SurvivalCheck returns a function that reports which writes Redis still holds. Its calls share their timeouts.
	SurvivalCheck() func(context.Context, []Stored) []bool
}

// A Primary is the part of servers.Server that shows a failover. It must be comparable.
type Primary interface {
	Address() string
	RunID() string
	InTopology() bool
	IsPlaceholder() bool
	SampleReplication(context.Context) (servers.ReplicationSample, bool)
}

// Repeats holds the invalidations that a node may have to send again, also some that Redis has not lost. After FAILOVER
// or CLUSTER FAILOVER, those are the ones since its last sample. After a restart or the removal of a shard, they begin
// 10 s earlier. A node watches only the primary to which it sent a command. So it repeats no deletion that a slot's
// migration has redirected, or whose key only the successor held. Nor does it watch the shard of an item's copy with
// other tags. It waits only for the replicas that this primary lists. So a successor that was disconnected for over
// 10 s may lack invalidations that the node has forgotten.
type Repeats struct {
	acknowledged
	second, rechecks secondDeletions
}

const repeatBatchKeys = 500 // keys for each hold of a lock

// NewRepeats returns the Repeats of a client.
func NewRepeats(store RepeatStore, logger *slog.Logger) *Repeats {
	r := &Repeats{acknowledged: acknowledged{store: store, logger: logger}}
	r.second.store, r.rechecks.store = store, store
	r.running, r.stop = context.WithCancel(context.Background())
	return r
}

// WriteAndRemember runs a write that counts as an invalidation, such as that of a tag's new generation. It remembers the
// keys for which the write succeeds. write returns nil, or one result per key.
func (r *Repeats) WriteAndRemember(keys []string, write func() []error) []error {
	origins := r.OriginsOf(keys)
	failures := write()
	for i, key := range keys {
		if failures == nil || failures[i] == nil {
			r.Remember(key, 0, origins[i])
		}
	}
	return failures
}

// ScheduleSecondDeletion deletes keys that may hold copies again after RepeatDelay. For gone, see l2.Store.Delete.
func (r *Repeats) ScheduleSecondDeletion(keys []string, gone time.Duration) {
	for _, key := range keys {
		if name, ok := r.store.Repeatable(key); ok {
			r.schedule(&r.second, key, name, gone, nil)
		}
	}
}

// schedule adds a second deletion or a recheck to its queue.
func (r *Repeats) schedule(q *secondDeletions, key, name string, gone time.Duration, rounds *recheck) {
	d := &secondDeletion{key: strings.Clone(key), name: name, recheck: rounds} // the caller may reuse the memory
	if name == key {
		d.name = d.key
	}
	d.pending = r.store.Prepare(d.key, gone)
	if fits := q.add(d); !fits {
		q.warnFull.Do(func() {
			r.logger.Warn("nearcache: too many invalidations wait for their repeat, " +
				"so further ones are not repeated: invalidate after the commit, with a live context " +
				"that has no transaction")
		})
	}
}

// WriteThrough is WriteAndRemember for a value that the database has too. A failover repeats that write as a
// deletion, unless the new primary holds the value.
func (r *Repeats) WriteThrough(key string, data []byte, ttl time.Duration, write func() (written bool, err error)) (bool, error) {
	from, began := OriginOf(r.store.Owner(key)), localcache.Now()
	written, err := write()
	if !written {
		return false, err
	}
	latest := invalidation{key: key}
	if ttl > 0 { // otherwise the write has deleted the key
		latest.sum = checksumOf(data)
	}
	r.rememberWrite(latest, from, began)
	return true, err
}

// Supersede runs a write, and ends the second deletions of the keys for which it succeeds. Those deletions are not
// sent while the write runs. write returns nil, or one result per key.
func (r *Repeats) Supersede(keys []string, write func() []error) (failures []error) {
	if r.second.count.Load() == 0 {
		return write()
	}
	held := lists.Map(keys, r.second.hold)
	returned := false // write may run the user's code, which may panic
	defer func() {
		for i, d := range held {
			written := returned && (failures == nil || failures[i] == nil)
			r.second.release(d, written)
		}
	}()
	failures = write()
	returned = true
	return failures
}
