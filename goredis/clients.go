package goredis

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// A framework may add the result of NewHook to several clients, of different servers or databases. Each then gets a hook of its own, which verifies it.

// A family is the hooks behind one redis.Hook. go-redis does not say for which client it dials, or builds the chain of a connection. So the family holds what those show.
type family struct {
	selects   atomic.Bool            // some connection has selected another database, and may be back in the pool
	otherPeer atomic.Pointer[string] // the last peer address that was not that of the tracking connection

	mu      sync.Mutex
	hooks   []weak.Pointer[hook] // a discarded client frees its hook
	clients int                  // how often the redis.Hook was added
	unknown *hook                // of the chains whose client is unknown; it is never trusted
}

// ownerOf returns the hook of the client for which go-redis builds a chain. With several clients, only AddHook tells them apart.
// So their clones and automatic pipelines only report their writes.
func (h *hook) ownerOf(callers []string, next any) *hook {
	if h.addAgain != nil || h.node != nil { // it has one client
		return h
	}
	f, adds := h.family, slices.Contains(callers, addHook)
	f.mu.Lock()
	defer f.mu.Unlock()
	if adds && strings.HasPrefix(functionName(next), goRedisPackage) { // the hook is the last one, so it is the one being added
		f.clients++
	}
	switch {
	case f.clients <= 1:
		return h
	case adds:
		return f.newHook(h.cache, h.closed)
	case f.unknown == nil:
		f.unknown = &hook{cache: h.cache, scope: h.scope, closed: h.closed, family: f, anonymous: true}
	}
	return f.unknown
}

// all returns the hooks of the family, and whether they have several clients.
func (f *family) all() (hooks []*hook, several bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, pointer := range f.hooks {
		if h := pointer.Value(); h != nil {
			hooks = append(hooks, h)
		}
	}
	return hooks, f.clients > 1
}

// newHook adds a hook to the family. The caller holds mu, or is its only user.
func (f *family) newHook(cache adapter.Cache, closed *atomic.Bool) *hook {
	h := &hook{cache: cache, scope: scopeOf(cache), closed: closed, family: f}
	h.witness = cache.NewWitness(h.check)
	f.hooks = append(slices.DeleteFunc(f.hooks, func(other weak.Pointer[hook]) bool { return other.Value() == nil }), weak.Make(h))
	return h
}
