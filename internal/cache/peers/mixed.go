package peers

import (
	"log/slog"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

// While a fleet gains or loses Redis, some of its nodes have Redis and others have none. A write of a node without
// Redis leaves the old value there. So each message says whether its sender has Redis, and a receiver of the other kind
// translates its keys: see Handler. A flush and a gap name no keys, so they delete nothing in Redis.
//
// No other process reads an embedded store. So its node says that it has no Redis, and translates the keys of all others.
//
// Older releases and other programs do not say it. Their keys must stay in Redis, because the sender may have just set
// the only copy. Such writes are only reported.

// redisHeader is the header that says whether the sender has Redis.
const redisHeader = "nearcache-redis"

// A senderKind is the value of redisHeader.
type senderKind string

const (
	withRedis    senderKind = "yes"
	withoutRedis senderKind = "no"
)

// redisHeaderBytes is the most that the header adds to a message, including the lengths of its name and value.
const redisHeaderBytes = len(redisHeader) + len(withRedis) + 2

func kindOf(m broadcast.Message) senderKind { return senderKind(m.Headers[redisHeader]) }

func (l *Link) ownKind() senderKind {
	if l.NoRedis || l.Embedded != nil {
		return withoutRedis
	}
	return withRedis
}

// translates reports whether the keys of a message may need more than an eviction on this node.
func (l *Link) translates(m broadcast.Message) bool {
	if l.Embedded != nil {
		return !siblings.sharesStore(l, m.Origin)
	}
	return l.NoRedis || kindOf(m) == withoutRedis
}

// mixedFor is how long a fleet counts as mixed after the last write that showed it.
const mixedFor = 10 * time.Minute

const (
	reasonWithoutRedis = "a node without Redis writes, and Redis keeps the old values after its Flush, " +
		"its InvalidatePrefix or a lost message: give all nodes the same Options.Redis, and then call Clear"
	reasonUnknown = "an older release or another program writes, and Redis keeps the old values if that writer has no Redis: " +
		"see \"Adding Redis to a fleet\" in docs/transports.md"
)

// A sighting remembers the last event of one kind, for mixedFor.
type sighting struct {
	mu    sync.Mutex
	until time.Time
}

// renew records an event, and reports whether it is the first one within mixedFor.
func (s *sighting) renew() (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	first = !now.Before(s.until)
	s.until = now.Add(mixedFor)
	return first
}

func (s *sighting) isRecent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Now().Before(s.until)
}

// noteWrite reports a write that may not have reached this node's Redis.
func (l *Link) noteWrite(m broadcast.Message) {
	sender := kindOf(m)
	if l.ownKind() == withoutRedis || sender == withRedis {
		return
	}
	seen, reason := &l.unknownWriter, reasonUnknown
	if sender == withoutRedis {
		seen, reason = &l.writerWithoutRedis, reasonWithoutRedis
	}
	if seen.renew() {
		l.Logger.Warn("nearcache: the fleet is mixed", slog.String("origin", m.Origin), slog.String("reason", reason))
	}
}

// Mixed says why writes of other nodes may not reach Redis, or returns "". The link may be nil.
func (l *Link) Mixed() string {
	switch {
	case l == nil:
		return ""
	case l.unknownWriter.isRecent():
		return "the fleet is mixed: " + reasonUnknown
	case l.writerWithoutRedis.isRecent():
		return "the fleet is mixed: " + reasonWithoutRedis
	}
	return ""
}
