package dropin

import (
	"hash/maphash"
	"math"
	"sync/atomic"
	"unsafe"

	"github.com/go-nearcache/nearcache/localcache"
)

// An entry holds all cached replies about one Redis key, because an invalidation names the key.
// Readers take no lock. Writers hold the lock of the key.
type entry struct {
	more   atomic.Pointer[replyTable]
	expiry expiry

	// The remaining fields are ordered for the CPU cache: the usual hit reads only from order.latest to the content of
	// the first reply.
	order     keyOrder
	lastTouch uint32      // when Redis was last told of a hit: see touch.Reporter
	first     CachedReply // inline, because most keys are read by only one command
}

// A replyTable holds the replies of a key other than the first. It is a hash table with linear probing, and is at most
// half full.
type replyTable struct {
	slots []atomic.Pointer[CachedReply]

	// Only writers use these.
	count            int
	bytes            int64
	earliest, latest localcache.Instant // the range of the replies' deadlines
}

var tableSeed = maphash.MakeSeed()

// slot returns the slot for a command, and the reply in that slot. The reply is nil if the table has none for the
// command.
func (t *replyTable) slot(command string) (*atomic.Pointer[CachedReply], *CachedReply) {
	for i := maphash.String(tableSeed, command); ; i++ {
		slot := &t.slots[i&uint64(len(t.slots)-1)]
		if reply := slot.Load(); reply == nil || reply.command == command {
			return slot, reply
		}
	}
}

// tableCost returns the bytes that a reply takes in a replyTable, including up to four slots.
func tableCost(reply *CachedReply) int64 {
	return reply.cost() + int64(unsafe.Sizeof(*reply)) + 4*int64(unsafe.Sizeof(reply))
}

func (t *replyTable) put(reply *CachedReply) {
	slot, replaced := t.slot(reply.command)
	if replaced != nil {
		t.count--
		t.bytes -= tableCost(replaced)
	}
	t.count++
	t.bytes += tableCost(reply)
	t.earliest, t.latest = min(t.earliest, reply.deadline), max(t.latest, reply.deadline)
	slot.Store(reply)
}

// grown returns a copy with twice the slots and without expired replies. t may be nil.
func (t *replyTable) grown() *replyTable {
	if t == nil {
		t = new(replyTable)
	}
	size := 4
	for size < 2*t.count+2 {
		size *= 2
	}
	next := &replyTable{slots: make([]atomic.Pointer[CachedReply], size), earliest: localcache.Never}
	now := localcache.Now()
	for i := range t.slots {
		if reply := t.slots[i].Load(); reply != nil && now < reply.deadline {
			next.put(reply)
		}
	}
	return next
}

// find returns the unexpired reply to a command that reads the key parts[at], or nil.
func (e *entry) find(parts []string, at int, now localcache.Instant) *CachedReply {
	command := parts[0]
	if len(parts) != 2 {
		form := appendCommand(make([]byte, 0, 256), parts, at) // as commandOf, but on the stack
		command = unsafe.String(unsafe.SliceData(form), len(form))
	}
	if now < e.first.deadline && e.first.command == command {
		return &e.first
	}
	return e.unexpired(command, now)
}

// replyTo returns the reply to a command in the form of commandOf, or nil. It may have expired.
func (e *entry) replyTo(command string) *CachedReply {
	if table := e.more.Load(); table != nil {
		if _, reply := table.slot(command); reply != nil {
			return reply
		}
	}
	if e.first.command == command {
		return &e.first
	}
	return nil
}

// unexpired is replyTo without expired replies.
func (e *entry) unexpired(command string, now localcache.Instant) *CachedReply {
	if reply := e.replyTo(command); reply != nil && now < reply.deadline {
		return reply
	}
	return nil
}

// filled records the arrival of a new reply and of the key's PTTL, before the reply is published.
func (e *entry) filled(reply *CachedReply, pttl int64, a arrival, touchRound uint32) {
	e.expiry.set(pttl)
	e.order.setLatest(&e.expiry.arrived, a)
	e.order.setLatest(&reply.arrived, a)
	if reply == &e.first {
		e.lastTouch = touchRound
	}
}

// refetched records that Redis has returned the same reply that L1 holds. That reveals no write, so the key's replies
// need not wait for the watermark. Otherwise each refetch would demand a newer watermark, and a busy key would never
// hit again. MGET is the exception, because its other keys may reveal a later write.
func (e *entry) refetched(reply *CachedReply, a arrival, byMGet, absent bool) {
	if byMGet {
		e.order.observeUnchanged(a.at)
		e.expiry.forgetArrival()
	}
	if byMGet && absent { // MGET also returns nil for a key of another type, so the key may exist now
		e.order.forgetLatest()
		return
	}
	e.order.setLatest(&reply.arrived, a)
}

// mgetsConfirm reports whether each MGET that refetches the key shows that this reply is current. JSON.MGET returns
// another reply for each path, so that is certain only for GET, and for a key's only reply.
func (e *entry) mgetsConfirm(reply *CachedReply) bool {
	if reply.absent() { // MGET also returns nil for a key of another type
		return false
	}
	return reply.command == "get" || reply.command == "GET" || e.more.Load() == nil
}

// refetchedTTL is refetched for TTL and PTTL.
func (e *entry) refetchedTTL(a arrival) { e.order.setLatest(&e.expiry.arrived, a) }

// extent returns the bytes of an entry, and the earliest and the latest deadline of its replies.
func (e *entry) extent() (bytes int64, earliest, latest localcache.Instant) {
	bytes, earliest, latest = int64(unsafe.Sizeof(*e))+e.first.cost(), e.first.deadline, e.first.deadline
	if t := e.more.Load(); t != nil {
		return bytes + int64(unsafe.Sizeof(*t)) + t.bytes, min(earliest, t.earliest), max(latest, t.latest)
	}
	return bytes, earliest, latest
}

// bytesPerKey limits the replies of one key, so that one key cannot displace all others.
func bytesPerKey(maxBytes int64) int64 { return min(maxBytes/4, math.MaxInt32) }

// reserve returns a new reply and the entry for it, or nil if the key's replies would exceed limit bytes. The caller
// sets the reply's content, and then calls publish.
func reserve(
	view *localcache.View[*entry], k localcache.Key, token localcache.Token,
	command string, size int64, deadline localcache.Instant, limit int64,
) (e *entry, reply *CachedReply) {
	if size >= limit {
		return nil, nil
	}
	if old := view.Carry(k, token); old != nil {
		bytes, earliest, latest := (*old).extent()
		switch now, fits := localcache.Now(), bytes+size < limit; {
		case fits && now < latest:
			e, reply = *old, new(CachedReply)
		case now < earliest: // the entry is full, and starting a new one would drop no expired reply
			return nil, nil
		}
	}
	if e == nil {
		e = new(entry)
		reply = &e.first
	}
	reply.command, reply.size, reply.deadline = command, int32(size), deadline
	return e, reply
}

// publish adds a reply from reserve to its entry, stores the entry in L1, and reports whether L1 has accepted it.
func publish(view *localcache.View[*entry], k localcache.Key, token localcache.Token, e *entry, reply *CachedReply) bool {
	if reply != &e.first {
		table := e.more.Load()
		if table == nil || 2*table.count >= len(table.slots) {
			table = table.grown()
		}
		table.put(reply)
		e.more.Store(table)
	}
	bytes, _, latest := e.extent()
	return view.Fill(k, token, e, latest, bytes) == localcache.Filled
}
