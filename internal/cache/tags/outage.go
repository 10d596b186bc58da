package tags

import (
	"cmp"
	"maps"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// A read that cannot get an item's generations uses the item's substitute location, which Redis never holds. The
// pipeline shares and caches those loads as it does for a plain cache during an outage.
//
// So L1 can hold two copies of an item: at its real location, and at its substitute location. Two rules keep them
// coherent:
//
//   - A write of the item, or an invalidation of one of its tags, outdates the substitute copy.
//   - An answer from either location outdates the copy at the other location.
//
// A read evicts an outdated copy before it looks there, which also keeps it from joining that copy's running load.
// Without the second rule, reads would go back in time while connections flap:
//
//  1. Redis is unreachable, and L1 holds the generations. A read loads v1, which L1 caches at the real location.
//  2. Another node commits v2. Its deletion finds no key, so Redis pushes nothing.
//  3. A generation leaves L1. A read loads v2 at the substitute location.
//  4. Redis is back. A read fetches the same generation, and finds v1 in L1.

// unknownHead begins an item's substitute location. That location also stands for the item on the bus: see
// announceUnlocated.
var unknownHead = Generation{}.Location("")

// Findable reports whether writers can find an item at a location. They cannot find a substitute location. Findable
// implements miss.Registry.
func (x *Index) Findable(location string) bool { return !strings.HasPrefix(location, unknownHead) }

// An outage has a record of each item that was recently read at its substitute location, and of each of its tags.
//
// A record must last only for MaxStaleness. A substitute copy without a record counts as outdated. A real copy that
// meets the staleness bound is by then no older than the last substitute answer.
type outage struct {
	active atomic.Bool // records is not empty

	mu      sync.Mutex
	records map[string]*outageRecord // by tag name, or by an item's OwnName
	clock   uint64                   // orders the values of unchangedSince
	sweptAt localcache.Instant
}

type outageRecord struct {
	usedAt localcache.Instant

	// unchangedSince is the outage.clock of the first read after the last change, or 0 until that read. An item's
	// substitute copy is current if none of its tags has a later value.
	unchangedSince uint64

	realOutdated bool // only for an item
}

// use returns the record of a name, and keeps it for another MaxStaleness. The caller holds mu.
func (o *outage) use(name string, now localcache.Instant) *outageRecord {
	record := o.records[name]
	if record == nil {
		record = new(outageRecord)
		lists.Put(&o.records, strings.Clone(name), record)
		o.active.Store(true)
	}
	record.usedAt = now
	return record
}

// lockOutage locks x.outage, and returns the time. Once per MaxStaleness, it removes the expired records.
func (x *Index) lockOutage() (o *outage, now localcache.Instant) {
	o = &x.outage
	o.mu.Lock()
	now = localcache.Now()
	if oldest := now.Add(-x.MaxStaleness); o.sweptAt < oldest {
		o.sweptAt = now
		maps.DeleteFunc(o.records, func(_ string, record *outageRecord) bool { return record.usedAt < oldest })
		if len(o.records) == 0 {
			o.records = nil // a map does not shrink
			o.active.Store(false)
		}
	}
	return o, now
}

// InOutage reports whether a read has recently used a substitute location.
func (x *Index) InOutage() bool { return x.outage.active.Load() }

// prepareSubstitute returns an item's substitute location. It first evicts the copy there if that is outdated.
func (x *Index) prepareSubstitute(key string) (location string) {
	names, _ := x.userNamesOf(key) // an invalid key has no tags
	location = unknownHead + key
	o, now := x.lockOutage()
	defer o.mu.Unlock()
	o.clock++
	var latest uint64
	for _, name := range append([]string{all}, names...) {
		tag := o.use(name, now)
		tag.unchangedSince = cmp.Or(tag.unchangedSince, o.clock)
		latest = max(latest, tag.unchangedSince)
	}
	if item := o.use(OwnName(key), now); item.unchangedSince < latest {
		x.Evict(location)
		item.unchangedSince = o.clock
	}
	return location
}

// prepareReal evicts the copy at an item's real location if it is outdated. That happens only while InOutage is true.
func (x *Index) prepareReal(location string) {
	o, _ := x.lockOutage()
	defer o.mu.Unlock()
	if item := o.records[OwnName(KeyOf(location))]; item != nil && item.realOutdated {
		x.Evict(location)
		item.realOutdated = false
	}
}

// OutdateOtherCopy outdates an item's substitute copy if location is the real one, and otherwise its real copy. Call it
// before a read returns a value or a not-found result from that location.
//
// A hit may skip the call unless InOutage is true, because a substitute copy is never a hit at the first look.
func (x *Index) OutdateOtherCopy(location string) {
	key := KeyOf(location)
	if x.Findable(location) {
		x.outdateItems(key)
		return
	}
	o, now := x.lockOutage()
	defer o.mu.Unlock()
	o.use(OwnName(key), now).realOutdated = true
}

// Changed records the invalidation of a tag. The cache of generations calls it before each eviction.
func (x *Index) Changed(name string) {
	x.changes.Add(1)
	if x.InOutage() {
		x.outdate(name)
	}
}

// outdateItems outdates the substitute copies of items.
func (x *Index) outdateItems(keys ...string) {
	if x.InOutage() {
		for _, key := range keys {
			x.outdate(OwnName(key))
		}
	}
}

// outdate outdates the substitute copies of a tag's items, or of the item with that OwnName.
func (x *Index) outdate(name string) {
	o, _ := x.lockOutage()
	defer o.mu.Unlock()
	if record := o.records[name]; record != nil {
		record.unchangedSince = 0
	}
}
