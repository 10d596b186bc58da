package dropin

import (
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// Each miss holds back the other replies of its key (see order.go), so a key with a long tail of fields would never
// hit. L1 therefore copies a hash or set whose fields miss often. The copy answers the reads of all fields, also of
// those that were never read or do not exist, so the misses end.
//
//   - whole_demand.go decides when a copy is due, and whole_fetch.go reads it from Redis.
//   - This file decides which reads the copy answers, and whole_reply.go builds their replies.
//
// The copy is the value of its entry's first reply, so it obeys every rule for replies. It is never the key's latest
// reply. So L1 serves it only once the watermark has passed its arrival, which proves that the key has not changed
// between its pages.

// A whole is the copy of a hash or set. Only checked changes once it is in an entry.
type whole struct {
	of     *wholeType
	fields map[string]any // the values of a hash, as strings; boxed, so that a hit allocates nothing
	count  any            // len(fields), as an int64

	began      localcache.Instant // the start of its fetch
	beganMilli int64              // the same, in Unix milliseconds
	arrived    stamp

	checked atomic.Uint32 // the parts for which Redis has returned the same reply: see checkOf
}

// wholeCommand is the CachedReply.command of a copy. It is no command of Redis.
const wholeCommand = "\x00whole"

// checkOf returns the bit of whole.checked for a part and the spelling of its name, which tells the client library.
//
// The copy answers a part only after Redis has answered it too, because the copy was read with other commands. The ACL
// may deny this command, or the program may parse its reply into another type.
func checkOf(p part, name string) uint32 {
	if isGoRedis := name[0] >= 'a'; isGoRedis { // see CachedReply
		return 1 << p << 8
	}
	return 1 << p
}

// wholeOf returns the entry's copy if it has the reply to a part, and is younger than the reader's ttl. Otherwise it
// returns nil.
func (e *entry) wholeOf(p part, now localcache.Instant, ttl time.Duration) *whole {
	w, ok := e.first.value.(*whole)
	if ok && w.of == p.of() && now < e.first.deadline && now.Sub(w.began) < ttl {
		return w
	}
	return nil
}

// findWhole returns the copy that may answer a command, or nil.
func (e *entry) findWhole(parts []string, now localcache.Instant, ttl time.Duration) *CachedReply {
	p := partOf(parts)
	if w := e.wholeOf(p, now, ttl); w != nil && w.checked.Load()&checkOf(p, parts[0]) != 0 {
		return &e.first
	}
	return nil
}

// mayBeTorn reports whether a reply is a copy whose pages are not yet known to be from one moment.
func (r *CachedReply) mayBeTorn() bool {
	w, ok := r.value.(*whole)
	return ok && r.confirmed.get() < w.arrived
}

// refetchedPart is entry.refetched for a reply that equals the copy's. It returns the same as Deliver.
//
// After a lock, only a key's latest reply hits until the watermark has caught up. So the reply is also cached on its
// own, which takes no extra command, because it expires with the copy.
func (c *Cache) refetchedPart(e *entry, m *Miss, reply *Reply, a arrival) (localcache.Instant, *CachedReply) {
	w := e.first.value.(*whole)
	w.checked.Or(checkOf(m.part, m.parts[0]))
	e.order.forgetLatest() // the reply may be newer than the latest, if its fields have changed and changed back
	deadline := min(e.first.deadline, m.began.Add(m.ttl))
	if a.overtaken || !c.mayStore(m) {
		return deadline, nil
	}
	if !c.admission.wants(m.hash, m.command) {
		c.admission.countRead(m.hash, m.command, false)
		return deadline, nil
	}
	c.admission.countFill(m.hash, m.command, false)
	own := Reply{Message: reply.Message}
	if reply.Message == nil { // reply.Value belongs to the caller
		own.Value, own.Size = w.value(m.parts), int64(len(m.parts))*bytesPerElement
	}
	into, held := reserve(c.view, m.hash, m.token, m.command, c.sizeOf(&own), deadline, bytesPerKey(c.config.MaxBytes))
	if into != e {
		return deadline, nil
	}
	held.setContent(&own, c.config.Messages)
	held.mark(e.first.flags.Load() & isBrief)
	e.order.setLatest(&held.arrived, a)
	if !publish(c.view, m.hash, m.token, e, held) {
		return deadline, nil
	}
	return deadline, held
}
