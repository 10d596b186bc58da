package pending

import (
	"context"
	"hash/maphash"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// This file spares the writes with Config.Store that have survived a failover. A repeat would delete their values, and
// a reader without a loader, such as a mirror, could not restore them.

// A checksum identifies the bytes of a value. The zero checksum stands for a deletion.
type checksum uint64

var checksumSeed = maphash.MakeSeed()

func checksumOf(data []byte) checksum { return checksum(maphash.Bytes(checksumSeed, data)) }

// repeatStored is repeat for writes of WriteThrough. A write that has survived moves to the successor's journal,
// because the next failover can still lose it.
func (w *watcher) repeatStored(ctx context.Context, writes []*invalidation) (repeated int) {
	ctx, cancel := context.WithTimeout(ctx, maxRemembered)
	defer cancel()
	check := w.store.SurvivalCheck()
	for batch := range slices.Chunk(writes, repeatBatchKeys) {
		origins := w.OriginsOf(keysOf(batch))
		survived := check(ctx, lists.Map(batch, (*invalidation).stored))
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

// A Stored is a write of WriteThrough.
type Stored struct {
	Key  string
	Gone time.Duration // the tombstone of an earlier Forget
	sum  checksum
}

// Is reports whether data is the written value.
func (s Stored) Is(data []byte) bool { return checksumOf(data) == s.sum }

func (i *invalidation) stored() Stored { return Stored{Key: i.key, Gone: i.gone, sum: i.sum} }
