package tags

import (
	"context"
	"strings"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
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
	if !x.Unpushed || x.Embedded { // each embedded store has its own generations, and the others would delete theirs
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

// Translate invalidates an item that a node with another Redis, or with none, has announced. It reports whether the key
// names an item. A node with Redis announces the item's location, and a node without Redis the item's own tag.
func (x *Index) Translate(full string) (isItem bool) {
	location, located := strings.CutPrefix(full, x.Items.Prefix)
	key, isOwnTag := strings.CutPrefix(full, x.TagKeys.Full(ownName("")))
	if located && len(location) > LocationBytes {
		key = KeyOf(location)
	} else if !isOwnTag {
		return located
	}
	switch {
	case x.Redis == nil && located:
		x.Node.Invalidate(x.TagKeys.Full(ownName(key)), localcache.Broadcast)
	case x.Redis != nil && x.HasLoader():
		// A key without valid tags has no item, also if the tags function panics.
		_ = usercode.Run(func() {
			if _, err := x.namesOf(key); err == nil {
				x.queueTranslated(key)
			}
		})
	}
	return true
}

// awaitPeers is Node.AwaitPeers for a read with its own bound. It must precede the delivery of pending deletions,
// because the fence may bring another one.
func (x *Index) awaitPeers(ctx context.Context, r Reader) {
	const ownBound = readthrough.Bounded | readthrough.BypassL1
	if x.Embedded && r.asksRedis() && (r.Options.Flags&ownBound != 0 || inflight.CallOf(ctx) != nil) {
		x.Node.AwaitPeers(ctx, x.Generations.Query(ctx, r.Options).NotBefore)
	}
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
