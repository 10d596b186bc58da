package simulation

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A moment is a point in a run. The order tells apart moments with the same virtual time.
type moment struct {
	order int
	at    time.Duration // since the run began
}

// never is later than every moment. Durations can be added to it.
var never = moment{math.MaxInt, math.MaxInt64 / 2}

func (m moment) before(other moment) bool { return m.order < other.order }

type span struct{ began, ended moment }

func (s span) took() time.Duration { return s.ended.at - s.began.at }

func (s span) overlaps(from, to time.Duration) bool { return s.began.at <= to && s.ended.at >= from }

// A history is the record of a run. The checker sees nothing else.
type history struct {
	*settings
	start         time.Time
	end           moment  // from here on, the run cancels calls and closes the nodes
	refusals      []error // of Open and New
	calls         []*call
	loads         []*load
	events        []*event
	losses        []*loss
	computations  []*computation
	increments    []increment
	items         map[item]*timeline
	commands      [][]sent // by node
	mirrorFetches []mirrorFetch
	lateReads     []lateRead
	stats         []nearcache.Stats // by node, at the end; nil if a node did not start
	leaks         []string
	harmed        []bystander // at the end
	destroyed     []string    // the only copies that are gone at the end
	incomplete    []moment    // when the new release of a rollout has missed its field
	oldCopies     []restoredCopy
	lostCarts     []string // at the end
}

// of returns the history with the settings of one cache.
func (h *history) of(cache int) *history {
	if cache != mirrored {
		return h
	}
	view := *h
	view.settings = h.settings.of(cache)
	return &view
}

// A timeline is what happened to one item, each list in the order of its beginnings.
type timeline struct {
	reads    []*read
	indirect []*read  // through derived values and watchers
	writes   []*write // the first is the initial state
	loads    []*load
}

// A call is one use of the API. Its step has the action that was really taken, and the node that took it.
type call struct {
	step
	span
	err      error
	bypassed nearcache.Bypass // what the read option and the cache's setting may have skipped
	skips    nearcache.Bypass // what they have certainly skipped
	inner    bool             // a loader or a computation made the call
	within   *computation     // the computation that made the call, or nil
	limit    time.Duration    // the time that the context of a read had left at its start, or 0
	count    int              // the result of Mirror.Len
	unlisted error            // what Mirror.All yielded for oversizedKey
	left     bool             // the context of the read had ended when it returned
	audit    bool             // the call was made after all faults had ended
	panicked string           // the value and the stack
	ctx      context.Context  // of a read with a dataloader
	reads    []*read
	writes   []*write

	repeatDue time.Duration // when the node may repeat the deletions of a cancelled write, or 0

	transaction *call // the read whose transaction its context has, or nil

	requested moment // when the request of a read began, or its message was published; otherwise zero
	unfenced  bool   // the Guard of that request has reported an error
	responded moment // when the user got the response of a write
}

// A reader is what answers a call.
type reader int

const (
	cacheReader reader = 1 << iota // also for writes and fences
	mirrorReader
	derivedReader
	watchReader
)

func (c *call) reader() reader {
	switch {
	case c.do == watch:
		return watchReader
	case c.level > 0:
		return derivedReader
	case c.cache == mirrored && len(c.reads) > 0:
		return mirrorReader
	}
	return cacheReader
}

// A read is the part of a call that concerns one item.
type read struct {
	*call
	item item
	answer
	err error // nil if the item was found or does not exist
}

type answer struct {
	value   value
	found   bool
	garbled bool // the mirror found a value that it cannot decode
	stale   bool // GetItem said so
	told    bool // the call would have said so
}

// A write is a change of an item. One write overwrites another only if it began after the other had settled, or if
// their node must keep their order: see keepsOrder. So the checker never guesses an order.
type write struct {
	*call   // for the initial state, a call that ended before the run
	item    item
	version int
	deletes bool
	awaited bool // WaitPending has returned nil after the write

	changed   moment // from here on, a read may see it
	settled   moment // from here on, it cannot take effect again
	acked     moment // its recipe has succeeded
	delivered moment // acked, or when the node had delivered the invalidation that was pending
	binding   moment // from here on, the writer's node must not read anything older
}

// sent is a command for a key, with the moment at which Redis received it.
type sent struct {
	moment
	storesMarker bool
}

type outcome string

const (
	succeeded outcome = "succeeded"
	failed    outcome = "failed"
	stuck     outcome = "stuck"
)

// A load is one call of a loader.
type load struct {
	span
	node, cache int
	caller      *call // whose context values it carries, or nil
	owner       *call // which has passed the loader, or nil for that of the cache
	outcome     outcome
	staleInput  bool            // its own read returned a stale value
	rows        map[item]row    // what it read of each item that it was asked for
	behind      map[item]*write // the commits that a lagging source has hidden from it

	transaction *call  // the read whose transaction it has taken, or nil
	queried     moment // when its query began, after the reads of its inputs; zero if it made none
	cancelled   bool   // it failed after its own context had ended
}

// wanted returns when the load was asked for. If Redis did not answer then, the load takes no lease, however long it has waited for its turn.
func (l *load) wanted() time.Duration {
	if l.caller == nil {
		return l.began.at
	}
	return l.caller.began.at
}

// A computation is one call of Compute.
type computation struct {
	span
	node   int
	key    derivation
	caller *call // whose context values it carries
	input  *call // the read that its value is a copy of
	err    error
}

// A row is the state of an item in the source.
type row struct {
	version int
	exists  bool
}

// An event is a fault or an operator action.
type event struct {
	span
	do     action
	node   int              // or everyNode
	bypass nearcache.Bypass // that it sets
}

// Groups of events.
var (
	dataStalls    = []action{freeze, freezeData, delayReplies}
	stalls        = with(dataStalls, delayPushes, lagBus, freezeLink)
	networkFaults = with(stalls, cut, cutLink, cutBus, loseMessages, refuseMessages)
	redisFaults   = with(networkFaults, fillRedis, refusal)
	wideWrites    = []action{invalidateTag, invalidatePrefix, clearCache} // they evict items that did not change
	evictions     = with(wideWrites, flushRedis, rollback, flushNode, reopenCache, untrack)
	disturbances  = slices.Concat(redisFaults, evictions, []action{stickLoader})
)

func with(group []action, more ...action) []action { return slices.Concat(group, more) }

// margin covers the round trips and pushes of one operation on a healthy network.
func (h *history) margin() time.Duration { return 10*ms + 20*h.latency }

// aftermath is how long a fault may show after its end: dials time out, the link backs off for up to 2 s, and orphaned leases expire.
func (s *settings) aftermath() time.Duration {
	return 2*s.options.RemoteTimeout + 2*time.Second + s.leaseTTL()
}

// affected reports whether one of these events, or its aftermath, touches a node within a period. everyNode asks about all nodes.
func (h *history) affected(node int, from, to time.Duration, kinds ...action) bool {
	return slices.ContainsFunc(h.events, func(e *event) bool {
		return (node == everyNode || e.node == everyNode || e.node == node) && e.overlaps(from-h.aftermath(), to) && slices.Contains(kinds, e.do)
	})
}

// calm reports whether nothing disturbs any node within a period.
func (h *history) calm(from, to time.Duration) bool {
	return !h.affected(everyNode, from, to, disturbances...)
}

// writesWithin counts the writes of an item whose calls or repeats come near a period.
func (h *history) writesWithin(i item, from, to time.Duration) (n int) {
	for _, w := range h.items[i].writes[1:] {
		if w.overlaps(from-h.margin(), to) || h.repeatedWithin(w.call, from, to) {
			n++
		}
	}
	return n
}

// storable reports whether the cache may keep what a load returned for an item.
func (h *history) storable(l *load, i item) bool {
	if l.outcome != succeeded || l.staleInput || h.mayBeWithinLag(l, i) {
		return false
	}
	if !l.rows[i].exists {
		return h.config.NegativeTTL > 0 && !h.unmarked(l.node)
	}
	return h.cacheable(i)
}

func (h *history) fits(i item) bool { return h.config.MaxValueBytes == 0 || i.key != largeKey }

// cacheable reports whether a loaded value of the item is stored.
func (h *history) cacheable(i item) bool { return h.fits(i) && !h.forbidsStoring(i) }

// shared reports whether the load is one that readers share. The others serve one reader who stores nothing.
func (l *load) shared() bool { return l.caller == nil || l.caller.stores() }

const storeless = nearcache.BypassRedis | nearcache.NoStore

func (c *call) stores() bool { return c.bypassed&storeless == 0 }

// ofLoader reports whether a loader made the call.
func (c *call) ofLoader() bool { return c.inner && c.within == nil }

// cannotWait reports whether a read must do with what its node holds.
func (c *call) cannotWait() bool { return c.bypassed&nearcache.BypassRedis != 0 || c.left }

// lacksOptions reports whether a read has no options and no bypass. The read of a computation has the staleness bound
// of that computation's readers.
func (c *call) lacksOptions() bool { return c.bypassed == 0 && !c.strict() && c.within == nil }

// ordinary reports whether a read lacks options, and follows neither a message nor a failed fence.
func (c *call) ordinary() bool { return c.lacksOptions() && !c.demanding() }

// strict reports whether a read has a bound of its own, which no policy may exceed.
func (c *call) strict() bool {
	return c.bound == fresh || c.bound == bounded || c.bypass&nearcache.BypassL1 != 0
}

// demanding reports whether a read may refuse what L1 holds, although that is within MaxStaleness.
func (c *call) demanding() bool { return c.strict() || c.bound == inHandler || c.unfenced }

// mayBeStrict also covers the read of a computation, which may pass on the staleness bound of its caller.
func (c *call) mayBeStrict() bool {
	return c.strict() || c.within != nil && c.within.caller.mayBeStrict()
}

// ttl returns the shortest and the longest TTL of a value that is stored without a TTL option.
func (s *settings) ttl() (shortest, longest time.Duration) {
	longest = s.config.TTL
	if s.config.Entry != nil {
		longest = tokenTTL
	}
	return s.jittered(longest), longest
}

// expiry is when a value ends under the option Until.
func (h *history) expiry(v value) time.Duration { return time.Unix(0, v.Expires).Sub(h.start) }

func (s *settings) jittered(ttl time.Duration) time.Duration {
	return time.Duration(float64(ttl) * (1 - s.config.Jitter))
}

// loadOf returns the load that produced the value of a read, or nil.
func (h *history) loadOf(r *read) *load {
	if !r.found || r.value.Load == 0 {
		return nil
	}
	return h.loads[r.value.Load-1]
}

// lagged reports whether the answer of a read may come from a load that missed a commit. Only checkDiscarded judges those.
func (h *history) lagged(r *read) bool { return h.hiddenFrom(r) != nil }

// hiddenFrom returns that commit, or nil.
func (h *history) hiddenFrom(r *read) *write {
	if h.config.SourceLag == 0 {
		return nil
	}
	for _, l := range h.items[r.item].loads {
		mayAnswer := l == h.loadOf(r) || !r.found && !l.rows[r.item].exists && l.began.before(r.ended)
		if mayAnswer && l.behind[r.item] != nil {
			return l.behind[r.item]
		}
	}
	return nil
}

func (h *history) touches(i item) []*call {
	return lists.Filter(h.calls, func(c *call) bool { return c.do == touch && c.key == i.key })
}

func (h *history) touched(i item) bool { return len(h.touches(i)) > 0 }
