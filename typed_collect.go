package nearcache

import (
	"context"
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/lists"
)

func readByPosition(
	ctx context.Context, core cacheCore, keys []string, load readthrough.BatchLoader, options []ReadOption,
) (*byPosition, error) {
	found := &byPosition{keys: keys, hits: make([]*readthrough.Record, len(keys))}
	return found, core.getMany(ctx, keys, load, readOptions(options), found)
}

// byPosition collects the items of a batch. Hits arrive in the order of the keys, so they need no map.
type byPosition struct {
	keys   []string
	count  int                   // of the items
	hits   []*readthrough.Record // for each key, or nil
	next   int                   // the position after the last hit
	others map[string]collected  // a miss arrives once, even if its key is repeated
}

// collected is an item as a readthrough.Collector gets it: the record of a hit, or else a value.
type collected struct {
	hit   *readthrough.Record
	value erased.Value
}

func (b *byPosition) Collect(key string, hit *readthrough.Record, value erased.Value) {
	b.count++
	if hit != nil {
		if skipped := slices.Index(b.keys[b.next:], key); skipped >= 0 {
			b.hits[b.next+skipped] = hit
			b.next += skipped + 1
			return
		}
	}
	lists.Put(&b.others, key, collected{hit, value})
}

// at returns the item of the key at a position.
func (b *byPosition) at(position int) (item collected, exists bool) {
	if hit := b.hits[position]; hit != nil {
		return collected{hit: hit}, true
	}
	item, exists = b.others[b.keys[position]]
	return item, exists
}
