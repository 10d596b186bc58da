package node

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/refill"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
)

// A Member receives the invalidations under one prefix. Its methods run on the goroutine that reads pushes and must not block.
type Member interface {
	Invalidate(full string, cause localcache.Cause)
	Flushed(why servers.FlushReason)
	SetBypass(flags uint8)
	Shutdown() // the node is closing
}

// Typed is the additional interface of a typed cache.
type Typed interface {
	refill.Cache
	Overwritten(full string) // this node writes or deletes the key
	Emptied()                // all items may have been deleted
	WakeAll()                // invalidations may have been lost
	SetTracked(tracked bool)
	SetWatched(watched bool) // see Node.Watch
}

// A Cache is an entry of the directory.
type Cache struct {
	Name, Prefix string
	Serial       uint64 // unique in the node; set by Register
	Member
	Typed Typed // nil for the drop-in client

	Supply          Supply
	LagTTL, GoneTTL time.Duration // of the markers that a deletion leaves in Redis; 0 for none

	Reported Reported
}

// Reported keeps the request counts of one cache from decreasing between collections of metrics. These counts are differences of
// counters that are not read at one instant. Prometheus takes any decrease for a restart, and counts the whole value again.
type Reported struct{ hits, misses, loads int64 }

// Raise returns the snapshot with no count below an earlier one. Calls must not overlap.
func (r *Reported) Raise(s telemetry.CacheSnapshot) telemetry.CacheSnapshot {
	*r = Reported{max(r.hits, s.Local.Hit), max(r.misses, s.Local.Miss), max(r.loads, s.Source.Hit)}
	s.Local.Hit, s.Local.Miss, s.Source.Hit = r.hits, r.misses, r.loads
	return s
}

// Caches returns all open caches. Do not modify the slice.
func (n *Node) Caches() []*Cache { return n.directory.Load().caches }

// Holders yields the caches whose prefix a key has, longest prefix first.
func (n *Node) Holders(full string) iter.Seq[*Cache] {
	return func(yield func(*Cache) bool) {
		d := n.directory.Load()
		for i := d.innermost(full); i >= 0 && yield(d.caches[i]); {
			i = d.outer[i]
		}
	}
}

// holder returns the first of Holders, or nil.
func (n *Node) holder(full string) *Cache {
	for c := range n.Holders(full) {
		return c
	}
	return nil
}

// typed yields the typed caches.
func (n *Node) typed(yield func(*Cache) bool) {
	for _, c := range n.Caches() {
		if c.Typed != nil && !yield(c) {
			return
		}
	}
}

// prefixesUnder returns the prefixes of other caches that begin with prefix.
func (n *Node) prefixesUnder(prefix string) (under []string) {
	for _, c := range n.Caches() {
		if c.Prefix != prefix && strings.HasPrefix(c.Prefix, prefix) {
			under = append(under, c.Prefix)
		}
	}
	return under
}

// Register adds a cache. It calls build to complete the entry only if the name and the prefix are free, so a refused cache costs no memory.
func (n *Node) Register(c *Cache, build func()) error {
	inner, outer, err := n.register(c, build)
	n.Relays.CachesChanged()
	if outer != nil { // outside the lock: a logger may block
		n.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn, "nearcache: cache prefixes overlap, so the users of one cache can read and write the items of the other: "+
			"if that is not meant, end each prefix with a separator, and let no prefix begin with another one",
			slog.String("cache", inner.Name), slog.String("other cache", outer.Name))
	}
	return err
}

// maxOverlaps bounds the warnings about nested prefixes.
const maxOverlaps = 10

// register returns a pair of caches if their nested prefixes deserve a warning.
func (n *Node) register(c *Cache, build func()) (inner, outer *Cache, err error) {
	n.registering.Lock()
	defer n.registering.Unlock()
	if err := n.checkName(c.Name); err != nil {
		return nil, nil, err
	}
	d := n.directory.Load()
	i, taken := d.search(c.Prefix)
	if taken {
		return nil, nil, errs.Config(c.Name, "Prefix", strconv.Quote(c.Prefix), fmt.Sprintf("is the one of the cache %q: two caches would decode each other's values", d.caches[i].Name))
	}
	n.lastSerial++
	c.Serial = n.lastSerial
	build()
	d = newDirectory(slices.Insert(slices.Clone(d.caches), i, c))
	n.directory.Store(d)
	n.applyBypass(c.Name, c.SetBypass)
	if c.Typed == nil {
		return nil, nil, nil
	}
	n.applyTracked(c)
	if d.outer[i] < 0 {
		i++ // the next cache may lie inside the new one
	}
	if i == len(d.caches) || d.outer[i] < 0 || n.overlaps == maxOverlaps {
		return nil, nil, nil
	}
	n.overlaps++
	return d.caches[i], d.caches[d.outer[i]], nil
}

// Unregister frees the name and the prefix of a cache.
func (n *Node) Unregister(c *Cache) {
	n.registering.Lock()
	defer n.registering.Unlock()
	n.directory.Store(newDirectory(slices.DeleteFunc(slices.Clone(n.Caches()), func(other *Cache) bool { return other == c })))
}

func (n *Node) useInL1(prefixes []string) {
	n.registering.Lock()
	defer n.registering.Unlock()
	n.Servers.SetTracked(prefixes)
	for c := range n.typed {
		n.applyTracked(c)
	}
}

func (n *Node) applyTracked(c *Cache) { c.Typed.SetTracked(n.tracks(c.Prefix)) }
