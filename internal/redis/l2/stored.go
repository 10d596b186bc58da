package l2

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/localcache"
)

// This file spares the writes with Config.Store that have survived a failover. A repeat would delete their values, and
// a reader without a loader, such as a mirror, could not restore them.

// A checksum identifies the bytes of a value. The zero checksum stands for a deletion.
type checksum uint64

var checksumSeed = maphash.MakeSeed()

func checksumOf(data []byte) checksum { return checksum(maphash.Bytes(checksumSeed, data)) }

// WriteThrough is Invalidate for the write of a value that the database has too. A failover repeats that write as a
// deletion, unless the new primary holds the value.
func (r *Store) WriteThrough(key string, value Setting, write func() (written bool, err error)) (bool, error) {
	s := r.Servers.Of("", key)
	from, began := origin{server: s, runID: s.RunID()}, localcache.Now()
	written, err := write()
	if !written {
		return false, err
	}
	latest := invalidation{key: key}
	if value.TTL > 0 { // otherwise the write has deleted the key
		latest.sum = checksumOf(value.Data)
	}
	r.Acknowledged.rememberWrite(latest, from, began)
	return true, err
}

// repeatStored is repeat for writes of WriteThrough. A write that has survived moves to the successor's journal,
// because the next failover can still lose it.
func (w *watcher) repeatStored(ctx context.Context, writes []*invalidation) (repeated int) {
	ctx, cancel := context.WithTimeout(ctx, maxRemembered)
	defer cancel()
	check := survivalCheck{store: w.store}
	for batch := range slices.Chunk(writes, batchKeys) {
		origins := w.originsOf(keysOf(batch))
		survived := check.run(ctx, batch)
		w.mu.Lock()
		for n, i := range batch {
			if !w.isDue(i) {
				continue
			}
			w.remove(i)
			if survived[n] {
				w.add(*i, origins[n])
			} else if w.queue(i) {
				repeated++
			}
		}
		w.mu.Unlock()
	}
	return repeated
}

func keysOf(all []*invalidation) []string {
	return lists.Map(all, func(i *invalidation) string { return i.key })
}

// A survivalCheck compares remembered writes with Redis. Its batches share their timeouts, so that a hung server does
// not delay each of them.
type survivalCheck struct {
	store    *Store
	size     send.ItemSize
	timeouts send.Timeouts
}

// run reports for each write whether Redis holds its value. A failure counts as false.
//
// The same bytes may come from an older write, so Redis may still have lost the tombstone of a Forget between the two.
// run writes such tombstones again.
func (c *survivalCheck) run(ctx context.Context, writes []*invalidation) (survived []bool) {
	keys := keysOf(writes)
	survived = make([]bool, len(writes))
	byTombstoneTTL := make(map[time.Duration][]int)
	for n, answer := range c.fetch(ctx, keys) {
		survived[n] = answer.State == Held && checksumOf(answer.Data) == writes[n].sum
		if gone := writes[n].gone; survived[n] && gone > 0 {
			byTombstoneTTL[gone] = append(byTombstoneTTL[gone], n)
		}
	}
	for gone, indexes := range byTombstoneTTL {
		err := c.writeTombstones(ctx, lists.Pick(keys, indexes), gone)
		for _, n := range indexes {
			survived[n] = err == nil
		}
	}
	return survived
}

// fetch reads keys from their primaries. It waits for a server that is still starting, which would refuse the
// deletions too.
func (c *survivalCheck) fetch(ctx context.Context, keys []string) []Reply {
	isStarting := func(answer Reply) bool { return reply.Is(answer.Err, reply.Loading, reply.ClusterDown) }
	for {
		// The circuit breaker may still be open from the outage.
		replies := c.store.FetchManyFrom(asAttempt(ctx), keys, c.store.Servers.Owners(keys), &c.size, &c.timeouts)
		if !slices.ContainsFunc(replies, isStarting) || background.Pause(ctx, watchInterval) != nil {
			return replies
		}
	}
}

// writeTombstones does what Forget does in Redis, but leaves the values.
func (c *survivalCheck) writeTombstones(ctx context.Context, keys []string, gone time.Duration) error {
	withNotes, err := c.store.Tombstones.writeForKeys(ctx, keys, extraTombstones{gone: gone})
	if err != nil {
		return err
	}
	return cmp.Or(c.store.DeleteEach(ctx, withNotes[len(keys):])...)
}
