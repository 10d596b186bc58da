package deps

import (
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// An Index finds the sets that contain a key. The zero value is ready. No method blocks.
//
// Call its methods after the change has taken effect for readers, such as after the eviction from L1. A computation then
// either reads the new state, or has already added the key.
type Index struct {
	keys     [32]stripe
	prefixes stripe      // few: one for each mirror
	used     atomic.Bool // so that a client without derived values pays one load per invalidation

	// graph guards the edges between sets, and the fields below. Its place in the lock order is after Set.mu and the stripes.
	// An invalidation holds it until all dependents have ended, so a concurrent one cannot return early.
	graph    sync.Mutex
	local    *localcache.Cache
	retained int64 // the bytes of the sets that outlive their results

	owned      map[uint64]*Set // by ticket: see DropAfter
	lastTicket uint64
}

// SetBudget names the L1 that pays for the sets that outlive their results. They may take half of it. Call it before NewSet.
func (x *Index) SetBudget(local *localcache.Cache) { x.local = local }

// A stripe maps each input to the first link of its list.
type stripe struct {
	sync.Mutex
	first map[string]*link
	size  atomic.Int64 // the number of links
}

// An input is a Redis key, or all keys under a prefix.
type input struct {
	key      string
	isPrefix bool
}

func (in input) String() string {
	if in.isPrefix {
		return in.key + "*"
	}
	return in.key
}

// A link is one input of one set. The lock of its stripe guards previous and next.
type link struct {
	key            string
	isPrefix       bool
	isAlias        bool
	set            *Set
	previous, next *link
}

func (l *link) input() input { return input{l.key, l.isPrefix} }

var seed = maphash.MakeSeed()

func (x *Index) stripeOf(in input) *stripe {
	if in.isPrefix {
		return &x.prefixes
	}
	return &x.keys[maphash.String(seed, in.key)%uint64(len(x.keys))]
}

func (x *Index) insert(l *link) {
	if !x.used.Load() {
		x.used.Store(true)
	}
	s := x.stripeOf(l.input())
	s.Lock()
	defer s.Unlock()
	if l.next = s.first[l.key]; l.next != nil {
		l.next.previous = l
	}
	lists.Put(&s.first, l.key, l)
	s.size.Add(1)
}

// remove does nothing for a link that is not in the index.
func (s *stripe) remove(l *link) {
	switch {
	case l.previous != nil:
		l.previous.next = l.next
	case s.first[l.key] != l:
		return
	case l.next != nil:
		s.first[l.key] = l.next
	default:
		delete(s.first, l.key)
	}
	if l.next != nil {
		l.next.previous = l.previous
	}
	l.previous, l.next = nil, nil
	s.shrink(1)
}

func (s *stripe) shrink(links int64) {
	if s.size.Add(-links) == 0 {
		s.first = nil // a map does not shrink
	}
}

// end ends the sets of a list and their dependents, and removes the list. The caller holds the lock of its stripe.
func (x *Index) end(s *stripe, l *link, end *End) {
	x.graph.Lock()
	defer x.graph.Unlock()
	delete(s.first, l.key)
	var links int64
	for ; l != nil; links++ {
		l.set.endWithDependents(end)
		next := l.next
		l.previous, l.next = nil, nil
		l = next
	}
	s.shrink(links) // last, because an invalidation skips an empty stripe without its lock
}

// endKey ends the sets that contain a key or an alias. written is the Redis key that has changed.
func (x *Index) endKey(key, written string) {
	if s := x.stripeOf(input{key: key}); s.size.Load() > 0 {
		s.Lock()
		defer s.Unlock()
		if l := s.first[key]; l != nil {
			x.end(s, l, changed(strings.Clone(written)))
		}
	}
}

// Invalidate ends the sets that contain a key or one of its prefixes.
func (x *Index) Invalidate(key string) {
	if !x.used.Load() {
		return
	}
	x.endKey(key, key)
	if s := &x.prefixes; s.size.Load() > 0 && !servers.IsOwnKey(key) {
		s.Lock()
		defer s.Unlock()
		for prefix, l := range s.first {
			if strings.HasPrefix(key, prefix) {
				x.end(s, l, changed(strings.Clone(key)))
			}
		}
	}
}

// InvalidateAlias ends the sets that contain an alias, after a write of the Redis key that it now stands for. x may be nil.
func (x *Index) InvalidateAlias(alias, written string) {
	if x != nil && x.used.Load() {
		x.endKey(alias, written)
	}
}

// InvalidatePrefix ends the sets with an input under a prefix. It scans the index, so it is for rare events.
// The reason completes a sentence whose subject is the input.
func (x *Index) InvalidatePrefix(prefix, reason string) {
	scan := func(s *stripe) {
		s.Lock()
		defer s.Unlock()
		for key, l := range s.first {
			if strings.HasPrefix(key, prefix) && !l.isAlias {
				x.end(s, l, &End{Input: l.input().String(), Reason: reason})
			}
		}
	}
	for i := range x.keys {
		scan(&x.keys[i])
	}
	scan(&x.prefixes)
}

// Bypass ends the sets with an input under a prefix whose reads no longer use L1.
func (x *Index) Bypass(prefix string) { x.InvalidatePrefix(prefix, Bypassed) }

// Len returns the number of links.
func (x *Index) Len() int {
	n := x.prefixes.size.Load()
	for i := range x.keys {
		n += x.keys[i].size.Load()
	}
	return int(n)
}
