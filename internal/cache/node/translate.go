package node

import (
	"strings"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// This file applies the writes of the other kind of node, in a fleet of which only a part has Redis: see peers.News.
// A read delivers the pending deletion of its key first, so a queued deletion takes effect on this node at once.

// Translate implements peers.News.
func (l *listener) Translate(key string) {
	// The node subscribes before it has servers. Until then it ignores messages, like those from before its start.
	if !l.opened.Load() || !(*Node)(l).Begin() {
		return
	}
	defer l.Work.End()
	for c := range l.Caches.typed {
		if c.Translate != nil && c.Translate(key) {
			return
		}
	}
	if !l.NoRedis && l.isLoaded(key) {
		l.Remote.QueueTranslated(key, nil)
	}
}

// isLoaded reports whether a key is an item of a cache with a loader. Redis may hold the only copy of any other key,
// which a program has set before it announced that through a client without Redis.
func (l *listener) isLoaded(key string) bool {
	for c := range l.Caches.Holders(key) {
		if c.Typed != nil {
			return c.LoaderInfo.HasLoader() && !strings.Contains(key, l2.ReservedPrefix)
		}
	}
	return false
}
