package dropin

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/redis/touch"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Config connects a Cache to its node. Every field is required, unless it says otherwise.
type Config struct {
	Servers   *servers.Pool
	Remote    *l2.Store
	Rules     *readpolicy.Rules
	Touch     *touch.Reporter
	Messages  Messages
	Name      string   // in the statistics of L1
	MaxBytes  int64    // of L1
	Unordered bool     // synchronizing commands do not order later reads
	Exempt    []string // nor do those whose keys or channel have these prefixes; may be empty

	FlushLocal func(servers.FlushReason) // empties all caches of the node
}

// A Cache holds the replies of the drop-in clients of one node.
type Cache struct {
	config    Config
	view      *localcache.View[*entry]
	staleness time.Duration
	touch     *touch.Reporter

	bypassesL1, storesNothing atomic.Bool // see SetBypass

	order
	fences       fences
	witnesses    witnesses
	wrapFence    atomic.Pointer[func(context.Context, Fence) error] // see WrapFence
	reader       readpolicy.Reader[*entry]
	admission    admission
	counts       replyCounts
	fieldSupport fieldSupport
}

// New returns an empty cache.
func New(config Config) *Cache {
	for _, prefix := range config.Servers.Prefixes {
		if strings.Contains(prefix, "*") {
			config.Servers.Logger.WarnContext(usercode.Advice(context.Background()),
				"nearcache: a prefix is not a pattern, so its * matches only itself: give the literal beginning of the keys", slog.String("prefix", prefix))
		}
	}
	view := localcache.NewView[*entry](config.Servers.Local, config.Name)
	r := &Cache{
		config:    config,
		view:      view,
		reader:    readpolicy.Reader[*entry]{Rules: config.Rules, View: view},
		staleness: config.Servers.MaxStaleness,
		touch:     config.Touch,
	}
	r.admission.allocate(config.Servers.Local, config.MaxBytes)
	r.fences.open()
	return r
}

// replyCounts are counted off the path of a hit.
type replyCounts struct {
	refused           atomic.Uint64 // the view counted a hit, but the entry did not answer
	ordered           atomic.Uint64 // refused because of the barrier
	misses, uncached  atomic.Uint64
	stale, coalesced  atomic.Uint64
	fetched, absent   atomic.Uint64
	announced, unheld atomic.Uint64
}

// CountMiss counts a cacheable read that goes to Redis. TTL and PTTL never fill, so they are no misses.
func (r *Cache) CountMiss(parts []string) {
	if cmdinfo.TTLUnit(parts) != 0 {
		r.counts.uncached.Add(1)
	} else {
		r.counts.misses.Add(1)
	}
}

// CountReply counts the reply to a miss.
func (r *Cache) CountReply(absent bool) {
	if absent {
		r.counts.absent.Add(1)
	} else {
		r.counts.fetched.Add(1)
	}
}

// hit repeats the hit of lookup for the common case: the default bound, outside a loader. A Query would add a third to the time of a hit.
// confirmed is that of the reader's Witness.
func (r *Cache) hit(parts []string, at int, confirmed localcache.Instant) *CachedReply {
	k, now := r.view.Key(parts[at]), localcache.Now()
	notBefore := now.Add(-r.staleness)
	if confirmed < notBefore {
		return nil
	}
	if found, result := r.view.Get(k, now, notBefore); result == localcache.Hit {
		e := *found
		if reply := e.find(parts, at, now); reply != nil && reply.cover.Load() >= r.required(e) && !r.bypassesL1.Load() {
			if !reply.is(wasHit) || r.touch.Wants(&e.lastTouch) {
				r.served(parts[at], k, e, reply)
			}
			return reply
		}
		r.counts.refused.Add(1)
	}
	return nil
}

// SetBypass makes reads skip L1, or stop filling it.
func (r *Cache) SetBypass(l1, stores bool) {
	r.bypassesL1.Store(l1)
	r.storesNothing.Store(stores)
}

// Invalidate makes L1 forget the replies about a key, and reports whether it held any.
func (r *Cache) Invalidate(key string, cause localcache.Cause) (evicted bool) {
	k := r.view.Key(key)
	evicted = r.view.Invalidate(k, cause)
	r.admission.invalidated(k)
	if cause == localcache.Tracking {
		r.counts.announced.Add(1)
		if !evicted {
			r.counts.unheld.Add(1)
		}
	}
	return evicted
}

// Shutdown ends the background work when the node closes.
func (r *Cache) Shutdown() {
	r.fences.close()
	r.witnesses.close()
}

// Counts are the reads of DoCache and DoMultiCache by what answered them.
type Counts struct{ Hits, Stale, Misses, Bypassed, Uncached, Coalesced, Fetched, Absent, Announced, Unheld uint64 }

// Counts returns them since the client was made.
func (r *Cache) Counts() Counts {
	n := &r.counts
	skipped, bypassed := n.refused.Load()+n.stale.Load(), r.reader.Bypassed.Load()
	return Counts{
		Hits:      max(r.view.Lookups().Hits, skipped) - skipped,
		Stale:     n.stale.Load(),
		Misses:    max(n.misses.Load(), bypassed) - bypassed,
		Bypassed:  bypassed,
		Uncached:  n.uncached.Load(),
		Coalesced: n.coalesced.Load(),
		Fetched:   n.fetched.Load(),
		Absent:    n.absent.Load(),
		Announced: n.announced.Load(),
		Unheld:    n.unheld.Load(),
	}
}

// Hit is a shortcut of Lookup for the default bound, outside a loader. If it returns nil, Lookup decides.
func (r *Cache) Hit(parts []string, at int) *CachedReply { return r.hit(parts, at, forever) }

// CountUncached counts reads that L1 cannot answer.
func (r *Cache) CountUncached(reads int) { r.counts.uncached.Add(uint64(reads)) }

// CountCoalesced counts a miss that has joined a flight.
func (r *Cache) CountCoalesced() { r.counts.coalesced.Add(1) }

// View returns the view for a client's table of flights.
func (r *Cache) View() inflight.View { return r.view }

// FlightName identifies the flights of a command with the key parts[at].
func (r *Cache) FlightName(parts []string, at int) inflight.Name {
	return inflight.Name{Key: r.view.Key(parts[at]), Command: commandOf(parts, at)}
}

// Stamp returns a new stamp.
func (r *Cache) Stamp() int64 { return r.stamp() }
