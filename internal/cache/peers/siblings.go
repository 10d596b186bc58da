package peers

import (
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// siblings holds the open links of this process. A Bus does not receive its own messages, so clients that share a Bus
// pass their messages to each other directly. That also works while the broker is down.
var siblings registry

type registry struct {
	mu    sync.RWMutex
	links map[*broadcast.Bus][]*Link
}

func (r *registry) add(l *Link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	lists.Put(&r.links, l.Bus, append(r.links[l.Bus], l))
}

func (r *registry) remove(l *Link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.links[l.Bus] = slices.DeleteFunc(r.links[l.Bus], func(other *Link) bool { return other == l }); len(r.links[l.Bus]) == 0 {
		delete(r.links, l.Bus)
	}
}

// of returns the other links on the bus and topic of l.
func (r *registry) of(l *Link) []*Link {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return lists.Filter(r.links[l.Bus], func(other *Link) bool { return other != l && other.Topic == l.Topic })
}

// sharesStore reports whether origin is the bus of another client in this process that uses the same embedded store as
// l.
func (r *registry) sharesStore(l *Link, origin string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	sameStore := func(other *Link) bool { return other != l && other.Embedded == l.Embedded }
	for bus, links := range r.links {
		if bus.Origin() == origin && slices.ContainsFunc(links, sameStore) {
			return true
		}
	}
	return false
}
