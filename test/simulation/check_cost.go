package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

const (
	// maxLoadsAwaited is how many loads may run one after another while a read waits, if nobody writes the item.
	maxLoadsAwaited = 3
	// refreshDelay is how soon after a read of a due item its refresh must start.
	refreshDelay = 100 * ms
)

// awaited returns how few loads of the item explain the time that a read took. Other loads ran beside those, or during the read's round trips.
func (h *history) awaited(r *read) (n int) {
	// The read does not wait for other nodes while they load without a lease, or while it queues for a slot.
	leasesWork := h.redis && h.calm(r.began.at, r.ended.at)
	loads := lists.Filter(h.items[r.item].loads, func(l *load) bool {
		// Under a limit, it may still have waited for the lease that it met at its start.
		metLease := l.began.before(r.began) && l.ended.at <= r.ended.at
		visible := l.node == r.node || leasesWork && (h.config.MaxConcurrentLoads == 0 || metLease)
		return l.shared() && l.took() > 0 && visible && l.began.before(r.ended)
	})
	explained := r.began.at
	for _, l := range loads {
		if l.began.before(r.began) {
			explained = max(explained, l.ended.at)
		}
	}
	for i, first := range loads {
		if min(first.ended.at, r.ended.at) <= explained {
			continue
		}
		// The next wait begins within a few round trips. It is for whichever load lasts longest.
		latest := max(explained, first.began.at) + h.margin()
		for _, l := range loads[i:] {
			if l.began.at <= latest {
				explained = max(explained, l.ended.at)
			}
		}
		n++
	}
	return n
}

func checkConvoy(h *history, r *read) string {
	if r.keys > 0 || !r.stores() || r.took() == 0 || h.affected(r.node, r.began.at, r.ended.at, with(stalls, stickLoader)...) {
		return ""
	}
	limit := maxLoadsAwaited
	if h.redis { // each write may end the lease of a load that the read waits for
		limit += h.writesWithin(r.item, r.began.at, r.ended.at)
	}
	if n := h.awaited(r); n > limit {
		return fmt.Sprintf("it waited for %d loads, one after another", n)
	}
	return ""
}

// checkSingleLoad looks for a load of an item that another load had stored.
func checkSingleLoad(h *history) string { return describe(h.needlessLoads(), false) }

// A repetition is a load that its predecessor has made needless.
type repetition struct {
	item          item
	first, second *load
}

func (p repetition) overlaps() bool { return p.second.began.at < p.first.ended.at }

// describe returns the text of the first repetition whose loads overlap, or of the first whose loads do not.
func describe(all []repetition, overlapping bool) string {
	for _, p := range all {
		if p.overlaps() == overlapping {
			return fmt.Sprintf("node %d loaded %v %v, although node %d had loaded it %v",
				p.second.node, p.item, p.second.span, p.first.node, p.first.span)
		}
	}
	return ""
}

func (h *history) needlessLoads() (all []repetition) {
	if h.config.Shadow.SampleRate > 0 || h.degraded() {
		return nil
	}
	for _, i := range h.sortedItems() {
		loads := lists.Filter(h.items[i].loads, func(l *load) bool { return l.shared() && !h.mayBeExtra(l, i) })
		for n := 1; n < len(loads); n++ {
			if first, second := loads[n-1], loads[n]; h.makesNeedless(first, second, i) {
				all = append(all, repetition{i, first, second})
			}
		}
	}
	return all
}

func (h *history) makesNeedless(first, second *load, i item) bool {
	ttl, _ := h.ttl()
	ttl -= time.Duration(h.config.RefreshAhead * float64(ttl) / (1 - h.config.Jitter))
	if !first.rows[i].exists {
		ttl = h.jittered(h.config.NegativeTTL)
	}
	if !h.redis {
		ttl = min(ttl, h.config.LocalTTL) - first.took()
	}
	// After a load that stored nothing, each waiting node may load without a lease.
	unstored := func(l *load) bool {
		return !h.storable(l, i) && l.overlaps(first.began.at-h.aftermath(), second.began.at)
	}
	switch {
	case second.began.at > first.ended.at+ttl-h.margin(), !h.calm(min(first.wanted(), second.wanted()), second.began.at), h.touched(i):
		return false
	case h.mayRepeatUnmarked(first, second):
		return false
	case h.writesWithin(i, first.began.at-h.leaseTTL(), second.began.at) > 0, slices.ContainsFunc(h.items[i].loads, unstored):
		return false
	}
	// Without Redis only L1 keeps the result. A read with a bound loads, and an invalidation of another key may cost the fill.
	return h.redis || first.node == second.node && !slices.ContainsFunc(h.calls, func(c *call) bool {
		return c.began.before(second.began) && (len(c.writes) > 0 || !c.ordinary())
	})
}

// checkLoadLimit counts the calls that hold a slot. Abandoned calls do not, and the loads for inner reads may borrow that of a waiting loader.
// A load on its reader's transaction takes none.
func checkLoadLimit(h *history) string {
	limit := h.config.MaxConcurrentLoads
	if limit == 0 {
		return ""
	}
	loads := slices.DeleteFunc(slices.Clone(h.loads), func(l *load) bool {
		return l.transaction != nil || l.caller != nil && l.caller.inner && (h.recursive || h.nested && l.cache == 1)
	})
	for n, l := range loads {
		running := 1
		for _, other := range loads[:n] {
			if other.node == l.node && other.cache == l.cache && l.began.before(other.ended) && l.began.at < other.began.at+h.abandonedAfter() {
				running++
			}
		}
		if running > limit && l.began.before(h.end) && !h.affected(l.node, l.began.at, l.began.at, reopenCache) {
			return fmt.Sprintf("node %d ran %d loads of one cache at %v", l.node, running, l.began.at)
		}
	}
	return ""
}

// checkPriority looks for a refresh that got its slot while a user's load of the same cache was waiting for one.
func checkPriority(h *history, c *call) string {
	if h.config.MaxConcurrentLoads == 0 || h.config.FailSafe.MaxAge > 0 || h.config.Shadow.SampleRate > 0 || h.nested || h.recursive || c.keys > 0 {
		return ""
	}
	detached := lists.Filter(h.loads, func(l *load) bool { return l.caller == nil && l.node == c.node && c.began.before(l.began) })
	for _, refresh := range append(h.refreshesOf(c), detached...) {
		for _, l := range h.loads {
			if l.node == refresh.node && l.cache == refresh.cache && refresh.ended.before(l.began) && h.queued(l, refresh.began.at-h.margin()) {
				return fmt.Sprintf("its refresh began at %v, while %v waited for a slot", refresh.began.at, l.caller)
			}
		}
	}
	return ""
}

// queued reports whether a load was certainly waiting for a slot from some time on, for the user's read that it answered.
func (h *history) queued(l *load, since time.Duration) bool {
	c := l.caller
	if c == nil || c.keys > 0 || len(c.reads) != 1 || h.loadOf(c.reads[0]) != l || c.began.at > since-h.margin() {
		return false
	}
	i := c.reads[0].item
	return h.calm(c.began.at, l.began.at) && h.writesWithin(i, c.began.at-h.leaseTTL(), l.began.at) == 0 &&
		!slices.ContainsFunc(h.items[i].loads, func(other *load) bool { return other != l && other.overlaps(c.began.at-h.margin(), l.began.at) })
}

// checkLoadStats compares the statistics at the end of a run with the loads that ran.
func checkLoadStats(h *history) string {
	for id, stats := range h.stats {
		for cache, name := range cacheNames {
			var abandoned, stuck, running int
			for _, l := range h.loads {
				if l.node != id || l.cache != cache || h.end.before(l.began) {
					continue
				}
				if l.ended.at >= h.end.at-time.Second { // between two loads, the holder of the slot talks to Redis
					running++
				}
				if limit := l.began.at + h.abandonedAfter(); limit == h.end.at || limit == l.ended.at {
					return "" // either order is right
				} else if limit < min(l.ended.at, h.end.at) {
					abandoned++
					if h.end.before(l.ended) {
						stuck++
					}
				}
			}
			got := stats.Caches[name]
			if (int(got.LoadsAbandoned) != abandoned || int(got.LoadsStuck) != stuck) && !h.affected(id, 0, h.end.at, reopenCache) || got.LoadsQueued > 0 && running == 0 {
				return fmt.Sprintf("node %d reports %d abandoned, %d stuck and %d queued loads of %q; %d were abandoned, %d are stuck and %d ran lately",
					id, got.LoadsAbandoned, got.LoadsStuck, got.LoadsQueued, name, abandoned, stuck, running)
			}
		}
	}
	return ""
}

// alone reports whether no other call, and no load of another call, comes near a call.
func (h *history) alone(c *call) bool {
	from, to := c.began.at-refreshDelay, c.ended.at+refreshDelay
	return h.calm(from, to) &&
		!slices.ContainsFunc(h.calls, func(other *call) bool { return other != c && !other.inner && other.overlaps(from, to) }) &&
		!slices.ContainsFunc(h.loads, func(l *load) bool { return l.caller != c && l.overlaps(from, c.began.at) })
}

// refreshesOf returns the refreshes that a call is known to have started: those of items for which it returned the value of an earlier load.
func (h *history) refreshesOf(c *call) []*load {
	var refreshes []*load
	for _, r := range c.reads {
		served := h.loadOf(r)
		for _, l := range h.items[r.item].loads {
			if served != nil && (l.caller == c || l.owner == c) && served.ended.before(l.began) && !slices.Contains(refreshes, l) {
				refreshes = append(refreshes, l)
			}
		}
	}
	return refreshes
}

// checkBatching counts the loader calls of one GetMany: its refreshes, and all loads if it has the fleet to itself.
func checkBatching(h *history, c *call) string {
	const maxCalls = 4
	if c.do != getMany || !h.loadsBatches(c.step) || h.config.Shadow.SampleRate > 0 {
		return ""
	}
	var loads []*load
	if h.alone(c) {
		loads = slices.DeleteFunc(slices.Clone(h.loads), func(l *load) bool { return l.began.before(c.began) || l.began.at > c.ended.at+refreshDelay })
	} else if h.config.FailSafe.MaxAge == 0 {
		loads = h.refreshesOf(c)
	}
	loads = slices.DeleteFunc(loads, func(l *load) bool { // a nested loader reads the input of each key alone
		return l.caller != nil && l.caller.ofLoader()
	})
	if len(loads) > maxCalls {
		return fmt.Sprintf("it caused %d calls of the loader", len(loads))
	}
	return ""
}

// A lifetime is when a value was stored, and the range of its own TTL.
type lifetime struct {
	span
	shortest, longest time.Duration
	writes            int // 1 if a write stored the value
}

func (h *history) lifetimeOfWrite(c *call) lifetime {
	if c.ttl != 0 {
		return lifetime{c.span, c.ttl - c.took(), c.ttl, 1}
	}
	shortest, longest := h.ttl()
	return lifetime{c.span, shortest - c.took(), longest, 1}
}

// checkRefresh expects a load after a hit on a due item. A node may measure the TTL from its own fetch, so the check does too.
func checkRefresh(h *history, r *read) string {
	share, stale := h.config.RefreshAhead, h.config.StaleWhileRevalidate
	if share == 0 && stale == 0 || !r.found || !h.sourced() || !r.ordinary() || h.mayBeStale(r) || h.latency == 0 || !h.confirms() || h.touched(r.item) ||
		h.config.MaxConcurrentLoads > 0 || r.inner {
		return ""
	}
	if h.onTransaction(r.call) || h.lacksLoader(r.step) { // it leaves the refresh to other readers
		return ""
	}
	if h.config.RequestScoped && r.keys > 0 { // a batch makes only one refresh inside its call
		return ""
	}
	var life lifetime
	l := h.loadOf(r)
	if l != nil {
		life.span = l.span
		life.shortest, life.longest = h.ttl()
	} else if origins := h.origins(r); len(origins) == 1 {
		life = h.lifetimeOfWrite(origins[0].call)
	}
	until := r.ended.at + refreshDelay
	if !h.calm(life.began.at, until) || h.writesWithin(r.item, life.began.at, until) > life.writes {
		return ""
	}
	fetched := life.ended.at
	for _, other := range h.items[r.item].reads {
		if other.node == r.node && other.took() > 0 && !r.began.before(other.began) {
			fetched = max(fetched, other.ended.at)
		}
	}
	end := life.ended.at + life.longest
	due := end - time.Duration(share*float64(end-fetched))
	isDue := due+refreshDelay <= r.began.at && r.began.at <= life.ended.at+life.shortest+stale-refreshDelay
	reloads := func(other *load) bool { return other != l && other.overlaps(life.began.at, until) }
	if !isDue || slices.ContainsFunc(h.items[r.item].loads, reloads) {
		return ""
	}
	return fmt.Sprintf("the item was due at %v, and no refresh began", due)
}

// checkEarlyRefresh is checkSingleLoad for a value that Set has stored: no load may come before the refresh point of the value's own TTL.
func checkEarlyRefresh(h *history, c *call) string {
	if c.do != set || c.err != nil || !h.writeThrough || !h.redis || h.degraded() || h.config.Shadow.SampleRate > 0 || len(c.writes) == 0 {
		return ""
	}
	i, life := c.writes[0].item, h.lifetimeOfWrite(c)
	due := c.ended.at + life.shortest - time.Duration(h.config.RefreshAhead*float64(life.longest)) - h.margin()
	for _, l := range h.items[i].loads {
		// A load that a read from before the write has started may have waited for its turn.
		if l.shared() && l.caller != nil && c.ended.at+h.margin() < l.caller.began.at && l.began.at < due && h.calm(c.began.at, l.began.at) &&
			h.writesWithin(i, c.began.at-h.leaseTTL(), l.began.at) == 1 && !h.touched(i) {
			return fmt.Sprintf("node %d loaded %v at %v, and it was not due before %v", l.node, i, l.began.at, due)
		}
	}
	return ""
}

// heldUntil returns how long the TTL in Redis certainly lets a node keep the answer of a read. L1 expires it a moment before Redis does.
func (h *history) heldUntil(r *read) time.Duration {
	until, _ := h.ttl()
	switch l, origins := h.loadOf(r), h.origins(r); {
	case l != nil:
		until += l.ended.at
	case r.found && len(origins) == 1:
		until = origins[0].began.at + h.lifetimeOfWrite(origins[0].call).shortest
	case r.found:
		return 0
	case !h.sourced():
		return never.at
	default:
		until = never.at
		for _, l := range h.items[r.item].loads { // any of them may have stored the not-found marker
			if !l.rows[r.item].exists && l.ended.at+h.config.NegativeTTL+h.margin() > r.began.at {
				until = min(until, l.ended.at+h.jittered(h.config.NegativeTTL))
			}
		}
	}
	return until - h.margin()
}

// checkHit expects a hit after an earlier read has fetched the item while nothing changed. A hit takes no virtual time.
func checkHit(h *history, r *read) string {
	single := func(r *read) bool {
		return r.ordinary() && r.keys == 0 && r.err == nil && r.took() > 0 && !h.mayBeStale(r)
	}
	if !single(r) || !h.redis || h.degraded() || !h.cacheable(r.item) || h.touched(r.item) || !r.found && h.config.NegativeTTL == 0 {
		return ""
	}
	var warmup, fetch *read // the first read of a Tagged creates the generations, and the second one keeps them
	for _, earlier := range h.items[r.item].reads {
		switch {
		case earlier == r || earlier.node != r.node || r.ended.before(earlier.began):
		case !earlier.ordinary(), earlier.took() > 0 && earlier.ended.at >= r.began.at: // its fetch may replace the entry
			warmup, fetch = nil, nil
		case !earlier.ended.before(r.began) || !single(earlier):
		case warmup == nil:
			warmup = earlier
		case warmup.ended.at < earlier.began.at-h.margin():
			fetch = earlier
		}
	}
	if fetch == nil || fetch.value != r.value || !h.calm(warmup.began.at, r.ended.at) || h.tagged && h.config.LocalTTL < h.config.TTL {
		return ""
	}
	if r.ended.at > h.heldUntil(r) {
		return ""
	}
	// Invalidations of other keys may cost a fill.
	from := fetch.began.at - h.margin()
	busy := slices.ContainsFunc(h.loads, func(l *load) bool { return l.overlaps(from, r.ended.at) }) ||
		slices.ContainsFunc(h.calls, func(c *call) bool { return len(c.writes) > 0 && c.overlaps(from-h.leaseTTL(), r.ended.at) })
	ttl := h.config.LocalTTL
	if !r.found {
		ttl = min(ttl, h.config.NegativeTTL)
	} else if h.config.Entry != nil {
		ttl = min(ttl, h.jittered(h.expiry(r.value)-fetch.began.at))
	}
	if busy || r.ended.at > from+ttl {
		return ""
	}
	return fmt.Sprintf("it asked Redis, although %v had fetched the item", fetch.call)
}

// checkCommands bounds the commands of a call that has the fleet to itself.
func checkCommands(h *history, c *call) string {
	perKey, overhead := 10, 8
	if h.tagged {
		perKey, overhead = 14, 24
	}
	if h.nested || h.recursive {
		perKey, overhead = 2*perKey, 2*overhead
	}
	if c.inner || !h.alone(c) {
		return ""
	}
	n := 0
	for _, m := range h.commands[c.node] {
		if c.began.before(m.moment) && m.before(c.ended) {
			n++
		}
	}
	if limit := overhead + perKey*max(c.keys, 1); n > limit {
		return fmt.Sprintf("it sent %d commands, and may send %d", n, limit)
	}
	return ""
}

func checkLeaks(h *history) string { return strings.Join(h.leaks, "; ") }
