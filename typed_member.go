package nearcache

import (
	"strings"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/cache/audit"
	"github.com/go-nearcache/nearcache/internal/cache/failsafe"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/refresh"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A member is a typed cache as the client's node sees it. It receives the node's invalidations, and passes them to the
// read path and to the optional features, such as FailSafe. It implements node.Member and node.Typed.
type member struct {
	*readthrough.Pipeline
	entry  node.Cache
	tagged *typedTagged // the Tagged whose items this cache holds, or nil
	feed   feed
	errors publicErrors

	tagChanged func(name string) // see tagRole

	loaderNoted atomic.Bool // noteMiss has advised to set Config.Load, or a write made that advice needless

	lastGood *failsafe.Store // nil without Config.FailSafe
	hot      *refresh.Hot    // nil without Config.RefreshInvalidated
	rereads  atomic.Uint64   // keys that RefreshInvalidated has reread
	refused  atomic.Uint64   // refreshes and rereads that a limit has prevented

	verified, shadowed audit.Counts
	shadows            bool
}

func (m *member) Invalidate(full string, cause localcache.Cause) {
	if (m.entry.GoneTTL > 0 || m.entry.LagTTL > 0) && m.deletionNotice(full) {
		return
	}
	key := full[len(m.Keys.Prefix):]
	if strings.HasPrefix(key, l2.AliveSuffix) {
		return
	}
	if cause == localcache.Broadcast && m.tagged != nil {
		m.tagged.index.Announced(key)
	}
	if m.tagChanged != nil {
		m.tagChanged(key)
	}
	hash := m.View.Key(key)
	if activity := m.Node.Watcher.Activity(); activity != nil && cause != localcache.Local {
		if info, held := m.View.Peek(hash); held && info.State != localcache.Expired {
			activity.Evicted(m.Keys.Cache)
		}
	}
	evicted := m.Pipeline.Invalidate(hash, cause)
	if cause == localcache.Tracking {
		m.lastGood.Pushed(hash)
	}
	if evicted {
		m.feed.send(EventEvict, key, cause.String(), nil)
	}
	switch {
	case m.hot == nil:
	case cause != localcache.Local:
		m.hot.Invalidated(hash, cause)
	case !m.Node.NoRedis:
		m.hot.Undone(hash, evicted)
	}
}

// deletionNotice reports whether an invalidated key is a note key, a companion key that announces an item's deletion.
// If so, it drops the item's last good value. The invalidation of the item's own key cannot do that, because it may
// mean only an expiry, which FailSafe must survive. So a deleting node also sets and deletes the note key. A note key
// that ends in l2.EveryKey announces the deletion of all items. See l2.Tombstones.
func (m *member) deletionNotice(full string) bool {
	key, rest, isNotice := strings.Cut(full, l2.NoteSuffix)
	if isNotice && rest == l2.EveryKey && key == m.Keys.Prefix {
		m.Node.Servers.RaiseAllMinWatermarks()
		m.Emptied()
	} else if isNotice {
		// A lagging replica could return the deleted value, so replicas must catch up before they serve this key.
		m.Node.Servers.RaiseMinWatermark(key)
		m.Overwritten(key)
	}
	return isNotice
}

func (m *member) Overwritten(full string) {
	if key, ok := strings.CutPrefix(full, m.Keys.Prefix); ok && m.lastGood != nil {
		m.lastGood.Forget(m.View.Key(key))
	}
}

func (m *member) Emptied() {
	m.Pipeline.Emptied()
	m.lastGood.Flush()
}

func (m *member) Flushed(why servers.FlushReason) {
	if why == servers.FlushAll && m.Node.Servers.Capabilities().RegistersKeys {
		// With per-key tracking, FailSafe learns of deletions from tombstones in Redis. FLUSHALL has removed them.
		m.lastGood.Flush()
	}
	m.feed.send(EventFlush, "", why.String(), nil)
}

func (m *member) Shutdown()               { m.feed.close() }
func (m *member) SetTracked(tracked bool) { m.Set(readthrough.Untracked, !tracked) }
func (m *member) SetWatched(watched bool) { m.Set(readthrough.Watched, watched) }

func (m *member) Bypass() uint8 { return uint8(m.Flags() & readthrough.Bypass) }

func (m *member) SetBypass(flags uint8) {
	m.Replace(readthrough.Bypass, readthrough.Flags(flags))
	if Bypass(flags)&BypassL1 != 0 {
		m.Node.Inputs.Bypass(m.Keys.Prefix)
	}
}
