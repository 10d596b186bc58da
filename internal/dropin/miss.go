package dropin

import (
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/wire/lua"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Miss is a cacheable read of one key that goes to Redis. The client passes the reply to Deliver, and then calls End.
// If Fills is set, the client must send PTTL and the Questions before the command, in the same round trip.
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
	guessed bool          // a Question was skipped because some other cluster node may have refused it
	element bool          // the key is part of an MGET, which returns nil for a key of another type

	namesFields bool   // the command names its fields, as HGET does
	compact     string // otherwise, the server's encoding of a small hash with TTLs

	part  part
	parts []string // the command, unless part is noPart

	token   localcache.Token
	began   localcache.Instant
	started stamp // the clock's latest stamp when the miss began: see Cache.Overtaken
	running *keyMisses
	spare   keyMisses // the memory behind running if the key had no other miss, which saves an allocation
	ended   bool
}

// A Question is an extra command, such as HPTTL, that returns the TTLs of the fields that a reply depends on.
type Question struct {
	Parts []string
	KeyAt int

	Answer any // an int64, a string, a []any of those, or nil
	Err    error
}

// A Reply is what Redis returned to a Miss.
type Reply struct {
	Value any   // a go-redis command's value, or Absent; a private copy if the miss fills
	Size  int64 // of Value, in bytes

	// Shard is L1's shard for the server that replied. If it is nil, L1 does not store the reply.
	Shard *localcache.Shard
	// Unidentified means that another node of the cluster may have replied.
	Unidentified bool

	Message *rueidis.RedisMessage // a rueidis reply, instead of Value
}

func (r *Reply) absent() bool {
	_, absent := r.Value.(Absent)
	return absent || r.Message != nil && r.Message.IsNil()
}

// Begin starts a miss of a command with the key parts[at], and decides whether L1 will cache the reply, for at most
// ttl.
func (c *Cache) Begin(parts []string, at int, key string, ttl time.Duration) *Miss {
	m := c.newMiss(parts, at, key, ttl, false)
	if m.part = partOf(parts); m.part != noPart {
		m.parts = slices.Clone(parts) // so that the caller's slice can stay on its stack
	}
	c.start(m, parts, c.hasAllowance)
	if m.Fills {
		c.allowance.spend(m.extraCommands())
	}
	return m
}

func (c *Cache) newMiss(parts []string, at int, key string, ttl time.Duration, element bool) *Miss {
	s, k := c.servers.Of("", key), c.view.Key(key)
	return &Miss{
		Key:     key,
		Server:  s,
		hash:    k,
		command: commandOf(parts, at),
		ttlUnit: TTLUnit(parts),
		ttl:     ttl,
		element: element,
		token:   c.view.Token(k, s.Shard),
		began:   localcache.Now(),
	}
}

// start registers a miss as running, and decides whether L1 will cache its reply. The reply must be read often enough
// (see admission), and mayFill must report true. The caller charges the allowance for the fill's extra commands.
func (c *Cache) start(m *Miss, parts []string, mayFill func() bool) {
	stripe := c.misses.lock(m.hash)
	defer stripe.Unlock()
	m.join(stripe, c.clock.last.Load())
	if !c.canFill(m) {
		return
	}
	if !c.admission.wants(m.hash, m.command) || !mayFill() {
		c.admission.countRead(m.hash, m.command, m.element)
		return
	}
	m.becomeFiller()
	m.askAboutFields(&c.fieldSupport, parts)
}

// canFill reports whether L1 could store the reply to a miss. It reports false if L1 already holds the reply, or if
// another running miss will store it.
func (c *Cache) canFill(m *Miss) bool {
	return c.mayStore(m) && m.ttlUnit == 0 && !m.running.fills(m.command) && !c.holds(m)
}

// mayStore reports whether L1 accepts replies from the server of a miss.
func (c *Cache) mayStore(m *Miss) bool {
	return m.token.Live() && !m.Server.Degraded() && !c.storesNothing.Load()
}

// holds reports whether L1 has the reply to a miss, although it may not serve it yet.
func (c *Cache) holds(m *Miss) bool {
	e, live := c.peek(m.hash)
	if !live {
		return false
	}
	return e.unexpired(m.command, m.began) != nil || m.part != noPart && e.findWhole(m.parts, m.began, m.ttl) != nil
}

// extraCommands returns the most commands that a fill makes Redis run, beside the read itself.
func (m *Miss) extraCommands() int {
	commands := 1 + len(m.Questions) // 1 for PTTL
	for _, q := range m.Questions {
		if q.Parts[0] == scriptCommand {
			commands += lua.ShortestFieldTTLCommands
		}
	}
	return commands
}

// unusedCommands returns how many of extraCommands Redis has not run, according to the answers. It overcounts for the
// rare hash with an expired field, whose answer looks like that of a large hash.
func (m *Miss) unusedCommands() (commands int) {
	for _, q := range m.Questions {
		_, examined := q.Answer.(int64)
		switch {
		case q.Parts[0] != scriptCommand, examined:
		case m.allowsTTLs(q.Answer):
			commands += lua.ShortestFieldTTLCommands - 2 // the script has run OBJECT and HLEN
		default:
			commands += lua.ShortestFieldTTLCommands - 1
		}
	}
	return commands
}

// End ends a miss, with or without a reply. Further calls do nothing.
func (c *Cache) End(m *Miss) {
	stripe := c.misses.lock(m.hash)
	defer stripe.Unlock()
	m.leave(stripe)
}

// Overtaken reports whether the program may have seen newer data than the reply to a miss. That is so if a lock or
// another reply about the key has returned since the miss began.
func (c *Cache) Overtaken(m *Miss) bool {
	return max(c.clock.barrier.Load(), m.running.lastArrival.get()) > m.started
}

func (m *Miss) join(stripe *missStripe, lastStamp stamp) {
	m.running = stripe.join(m.hash, &m.spare)
	m.started = lastStamp
}

func (m *Miss) becomeFiller() {
	m.Fills = true
	m.running.setFiller(m)
}

func (m *Miss) leave(stripe *missStripe) {
	if !m.ended {
		m.ended = true
		stripe.leave(m.hash, m.running)
	}
}
