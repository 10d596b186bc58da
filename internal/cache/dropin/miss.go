package dropin

import (
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Miss is a cacheable read of one key that goes to Redis. Its client passes the reply to land, and calls End. If the miss fills L1, PTTL and the Questions precede
// the command in its round trip.
type Miss struct {
	Key       string
	Server    *servers.Server // owns the key
	Fills     bool
	Questions []Question

	PTTL    int64 // set by the client, like the answers to the Questions
	PTTLErr error

	hash    localcache.Key
	command string        // see commandOf
	ttlUnit time.Duration // if the command is TTL or PTTL
	ttl     time.Duration // the longest that L1 may keep the reply
	fields  []container   // the types of key whose fields the reply may depend on
	guessed bool          // a question was left out because of an unidentified node's answer
	element bool          // of MGET, which returns nil for a key of another type

	token   localcache.Token
	began   localcache.Instant
	started stamp // the latest stamp when the miss began
	watch   *watch
	first   watch // is the key's watch if no other miss was running
	ended   bool
}

// A Question is a command that tells how long the fields of a reply live.
type Question struct {
	Parts []string
	KeyAt int

	Answer any // an int64, a string, a []any of those, or nil
	Err    error
}

// A Reply is what Redis returned to a Miss.
type Reply struct {
	Value any   // of a go-redis command, or Absent; not shared with the caller if the miss fills
	Size  int64 // of Value, in bytes

	// Shard is that of the server that replied. L1 stores nothing if it is nil.
	Shard *localcache.Shard
	// Unidentified means that another node of the cluster may have replied.
	Unidentified bool

	Message *rueidis.RedisMessage // instead of Value
}

func (r *Reply) absent() bool {
	_, absent := r.Value.(Absent)
	return absent || r.Message != nil && r.Message.IsNil()
}

// briefTTL limits how long L1 keeps a reply that may change without an invalidation, if MaxStaleness is longer.
const briefTTL = time.Second

// Begin starts a miss of the key at parts[at], and decides whether it fills.
func (r *Cache) Begin(parts []string, at int, key string, ttl time.Duration) *Miss {
	m := &Miss{Key: key, Server: r.config.Servers.Of("", key), hash: r.view.Key(key), command: commandOf(parts, at), ttlUnit: cmdinfo.TTLUnit(parts), ttl: ttl}
	m.token, m.began = r.view.Token(m.hash, m.Server.Shard), localcache.Now()
	s := r.lock(m.hash)
	defer s.Unlock()
	if m.watch = s.watches[m.hash]; m.watch == nil {
		m.watch = &m.first
		lists.Put(&s.watches, m.hash, m.watch)
	}
	m.watch.misses++
	m.started = r.last.Load()
	if m.Fills = r.shouldFill(m); m.Fills {
		m.watch.filler = m
		r.askAboutFields(m, parts)
	}
	return m
}

func (r *Cache) shouldFill(m *Miss) bool {
	if m.ttlUnit != 0 || !m.token.Live() || m.Server.Degraded() || r.storesNothing.Load() {
		return false
	}
	if other := m.watch.filler; other != nil && !other.ended && other.command == m.command && other.token.Current() {
		return false
	}
	if e, live := r.peek(m.hash); live {
		if old := e.to(m.command); old != nil && m.began < old.deadline {
			return false
		}
	}
	return r.admission.admit(m.hash, m.command)
}

// End ends a miss, with or without a reply.
func (r *Cache) End(m *Miss) {
	s := r.lock(m.hash)
	defer s.Unlock()
	if m.ended {
		return
	}
	m.ended = true
	if m.watch.misses--; m.watch.misses == 0 {
		delete(s.watches, m.hash)
	}
}

// Overtaken reports whether the program may have seen something newer than the reply to a miss.
func (r *Cache) Overtaken(m *Miss) bool {
	return max(r.barrier.Load(), m.watch.floor.Load()) > m.started
}

// Deliver takes in the reply to a miss, before the caller sees it. reply is nil for an error that L1 does not store. The keys of one command have the same moment, which is a stamp.
// Deliver returns when the reply expires, or 0 if that is unknown, and the reply that L1 now holds, if any.
func (r *Cache) Deliver(m *Miss, reply *Reply, moment stamp) (deadline localcache.Instant, held *CachedReply) {
	if reply != nil && m.ttlUnit == 0 {
		r.CountReply(reply.absent())
	}
	s := r.lock(m.hash)
	defer s.Unlock()
	e, live := r.peek(m.hash)
	now := r.stamp() // before overtaken, so that a barrier in between is later
	cover := now
	if r.Overtaken(m) {
		cover = 0
	}
	if live && reply != nil {
		switch old := e.to(m.command); {
		case m.ttlUnit != 0 && e.agreesWithTTL(m, reply):
			e.confirm(m, &e.expiresCover, cover, now)
			return 0, nil
		case m.ttlUnit == 0 && (old == nil || localcache.Now() >= old.deadline):
		case m.ttlUnit == 0 && old.equal(reply, r.config.Messages):
			var proven *CachedReply
			if !m.element || !reply.absent() { // the nil of MGET does not prove that the key is absent
				proven = old
				old.moment.Store(moment)
				e.confirm(m, &old.cover, cover, now)
			}
			if m.element { // the other keys of MGET may show a later write than the other replies of this key
				e.suspendAllBut(proven, now)
				m.watch.floor.Store(now)
			}
			return old.deadline, old
		default: // the invalidation is on its way
			r.Invalidate(m.Key, localcache.Local)
		}
	}
	if m.watch.floor.Store(now); e != nil {
		e.floor.Store(now)
	}
	if !m.Fills {
		return 0, nil
	}
	r.admission.filling(m.hash, m.command)
	return r.fill(m, reply, cover, now, moment)
}

// confirm raises a cover of an entry after Redis has returned the same reply again. The floor stays, or steady reads would keep it ahead of the watermark.
//
// If the cover was below the floor, the key may have changed and changed back since. The replies from in between must then wait for the watermark too.
func (e *entry) confirm(m *Miss, cover *atomic.Int64, to, now stamp) {
	if cover.Load() < e.floor.Load() {
		suspend(&e.expiresCover, 0)
		suspend(e.newest, 0)
		e.newest = cover
		m.watch.floor.Store(now)
	}
	raise(cover, to)
}

// agreesWithTTL reports whether the reply to TTL or PTTL is what the entry predicts, apart from rounding and network delay.
func (e *entry) agreesWithTTL(m *Miss, reply *Reply) bool {
	got, ok := reply.Value.(time.Duration)
	if reply.Message != nil {
		n, err := reply.Message.AsInt64()
		if got, ok = time.Duration(n), err == nil; n > 0 {
			got *= m.ttlUnit
		}
	}
	const jitter = 50 * time.Millisecond
	predicted := e.remaining(time.Millisecond)
	if got < 0 || predicted < 0 {
		return ok && got == predicted
	}
	return ok && (got-predicted).Abs() <= m.ttlUnit/2+localcache.Now().Sub(m.began)+jitter
}

// fill stores a reply if it may. The caller holds the lock of the key.
func (r *Cache) fill(m *Miss, reply *Reply, cover, floor, moment stamp) (deadline localcache.Instant, held *CachedReply) {
	pttl := m.PTTL
	if reply == nil || m.PTTLErr != nil || m.element && reply.absent() && pttl != l2.AbsentKey {
		return 0, nil
	}
	// PTTL ran before the command, and its answer counts from before the request. So the reply expires no later here than in Redis.
	left, brief := r.fieldTTL(m, reply)
	if brief = brief || reply.Unidentified; brief {
		left = min(left, briefTTL, r.staleness)
	}
	expires := int64(neverExpires)
	if pttl >= 0 {
		left, expires = min(left, l2.TTL(pttl)), int64(localcache.Now().Add(l2.TTL(pttl)))
	} else if pttl == l2.AbsentKey {
		expires = keyAbsent
	}
	deadline = m.began.Add(left)
	if left <= 0 || !m.token.Of(reply.Shard) || m.Server.Degraded() || !r.Tracks(m.Key) { // these may have changed since the token was taken
		return deadline, nil
	}
	size := reply.Size
	if reply.Message != nil {
		size = r.config.Messages.Size(*reply.Message)
	}
	e, held := reserve(r.view, m.hash, m.token, m.command, size, deadline, bytesPerKey(r.config.MaxBytes))
	if e == nil {
		return deadline, nil
	}
	if brief {
		held.flags.Store(isBrief)
	}
	if held.value = reply.Value; reply.Message != nil {
		held.message = r.config.Messages.Copy(*reply.Message, deadline)
	}
	e.floor.Store(floor)
	e.expires.Store(expires)
	e.expiresCover.Store(cover)
	held.cover.Store(cover)
	e.newest = &held.cover
	if held.moment.Store(moment); held == &e.first {
		e.lastTouch = r.touch.Round()
	}
	if !publish(r.view, m.hash, m.token, e, held) {
		return deadline, nil
	}
	return deadline, held
}
