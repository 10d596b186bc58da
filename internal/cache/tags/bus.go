package tags

import (
	"context"
	"strings"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// maxAnnounced bounds Index.announced. A forgotten generation is announced again.
const maxAnnounced = 4096

// announceGenerations tells all nodes about the generations that a write has found in Redis, unless this node has done so before.
//
// Other nodes may still use an earlier generation, and would not notice a write under the new one. Redis may have evicted the earlier
// one, or its replacement may not be announced yet. The zero generation stands for none.
func (x *Index) announceGenerations(ctx context.Context, byName map[string]Generation) error {
	if !x.Unpushed {
		return nil
	}
	var keys []string
	x.mu.Lock()
	for name, g := range byName {
		if !x.announced[g] || g == (Generation{}) {
			keys = append(keys, x.TagKeys.Full(name))
		}
	}
	x.mu.Unlock()
	if len(keys) == 0 {
		return nil
	}
	if err := x.Node.Announce(ctx, keys); err != nil {
		return err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, g := range byName {
		if len(x.announced) == maxAnnounced {
			clear(x.announced)
		}
		lists.Put(&x.announced, g, true)
	}
	return nil
}

// Translate invalidates an item that the other kind of node has announced, and reports whether the key names an item.
// A node with Redis announces the item's location, and a node without Redis announces the item's own tag.
func (x *Index) Translate(full string) (isItem bool) {
	if x.Redis == nil {
		location, isItem := strings.CutPrefix(full, x.Items.Prefix)
		if isItem && len(location) > LocationBytes {
			x.Node.Invalidate(x.TagKeys.Full(ownName(KeyOf(location))), localcache.Broadcast)
		}
		return isItem
	}
	key, isItem := strings.CutPrefix(full, x.TagKeys.Full(ownName("")))
	if isItem {
		// A key without valid tags has no item, also if the tags function panics.
		_ = usercode.Run(func() {
			if _, err := x.namesOf(key); err == nil {
				x.queueTranslated(key)
			}
		})
	}
	return isItem
}

// localOptions returns the options for the generations of a client without Redis. Only a message ends those, so only a bound applies.
// BypassRedis stays, so that the read waits for no fence.
func (x *Index) localOptions(o readthrough.Options) readthrough.Options {
	if x.Watermark == nil {
		return readthrough.Options{}
	}
	o.Flags &= readthrough.Bounded | readthrough.BypassRedis
	return o
}

// outdateUnconfirmed changes the results of LoadLocal, unless they are recent enough for a read. A generation that L1 cannot confirm is
// loaded again, and must not lead back to the items of a tag whose invalidation is still on its way.
func (x *Index) outdateUnconfirmed(ctx context.Context, o readthrough.Options) {
	if x.Watermark == nil {
		return
	}
	notBefore := x.Generations.Query(ctx, o).NotBefore
	x.mu.Lock()
	defer x.mu.Unlock()
	if max(x.Watermark(), x.changedAt) < notBefore {
		x.changedAt = localcache.Now()
		x.changes.Add(1)
	}
}
