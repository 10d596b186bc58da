package node

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// Notes registers the notes that tell fail-safe of deletions: an item's own, and that of its whole cache.
// Only per-key tracking needs that, because no fetch reads a note.
type Notes struct {
	servers *servers.Pool
	lapses  atomic.Uint64 // how often a server may have dropped its registrations
}

// A Registration says in which period an item's notes were registered. The zero value means that they were not.
type Registration uint64

func (n *Notes) current() Registration { return Registration(n.lapses.Load() + 1) }

// lapse ends all registrations, after a disconnect, a flush or a slot move.
func (n *Notes) lapse() { n.lapses.Add(1) }

// Stands reports whether a registration has not lapsed. The push of a note ends it too, but that drops its value.
func (n *Notes) Stands(r Registration) bool { return r == n.current() }

var errUnregistered = errors.New("the notes are not registered")

// Register registers the notes of a cache's items. Call it after taking fail-safe's tokens, and before the fetch.
func (n *Notes) Register(ctx context.Context, prefix string, keys []string) Registration {
	if !lists.UnderOneOf(prefix, n.servers.Tracked()) {
		return 0
	}
	registration, notes := n.current(), l2.NotesOf(prefix, keys...)
	err := servers.Split(notes, n.servers.Owners(notes), func(s *servers.Server, _ []int, part []string) error {
		registered := s.Send.RegisterPromptly(ctx, part)
		if !registered {
			return errUnregistered
		}
		return nil
	})
	if err != nil {
		return 0
	}
	return registration
}

// Arrive reports whether every deletion of an item since its registration has been pushed, except within the bound.
func (n *Notes) Arrive(prefix, key string, r Registration) bool {
	if r == 0 {
		return false
	}
	notBefore := localcache.Now().Add(-n.servers.MaxStaleness)
	for _, s := range n.servers.Owners(l2.NotesOf(prefix, key)) {
		if !s.Pushes() || s.Shard.AsOf() < notBefore {
			return false
		}
	}
	return n.Stands(r) // last, because a lapse precedes the watermark that covers it
}
