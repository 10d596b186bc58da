package l2

import (
	"math"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/lua"
	"github.com/go-nearcache/nearcache/localcache"
)

// A writer chooses a gone tombstone's TTL by its own configuration, so a reader may keep a value for longer.
// A missing tombstone then does not rule out a deletion. Therefore each cache has a TTL log in Redis, which says
// until when writers have used each TTL. Releases without the log ignore its key.

const (
	ttlLogLife = 30 * 24 * time.Hour

	// ttlLogRenewal is how soon a writer restores an entry that Redis has lost.
	ttlLogRenewal = time.Second
)

// ttlLogKey returns the name of a cache's TTL log. It shares the slot of the cache's tombstone: see GoneOwners.
func ttlLogKey(prefix string) string {
	return CompanionKey(prefix+GoneSuffix+EveryKey, ReservedPrefix+"ttls")
}

// A ttlEntry is an entry of the TTL log of the cache with a prefix.
type ttlEntry struct {
	prefix string
	ttl    time.Duration
}

func (e ttlEntry) command(redis rueidis.Client) rueidis.Completed {
	life := strconv.Itoa(int(ttlLogLife.Minutes()))
	script := redis.B().Eval().Script(lua.LogTombstoneTTL)
	return script.Numkeys(1).Key(ttlLogKey(e.prefix)).Arg(milliseconds(e.ttl), life).Build()
}

// loggedTTLs remembers when this node has last written each entry, so that most deletions need not.
type loggedTTLs struct {
	mu   sync.Mutex
	last map[ttlEntry]localcache.Instant
}

func (l *loggedTTLs) isRecent(e ttlEntry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	last, ok := l.last[e]
	return ok && localcache.Now().Sub(last) < ttlLogRenewal
}

func (l *loggedTTLs) add(e ttlEntry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	lists.Put(&l.last, e, localcache.Now())
}

// mustLog reports whether a deletion has to write an entry. A dead shard must not hold up the deletions of the others.
func (t *Tombstones) mustLog(e ttlEntry) bool {
	if e.ttl >= ttlLogLife || t.logged.isRecent(e) {
		return false
	}
	return !t.store.Servers.Slotted() || !t.store.sender("", ttlLogKey(e.prefix)).Circuit.IsOpen()
}

// lastExpired returns the latest instant of a deletion whose tombstone may have expired, according to a TTL log.
// A log that is rewritten between the reads of its value and its TTL only gives a later instant.
func lastExpired(log Reply) localcache.Instant {
	latest, now := localcache.Instant(math.MinInt64), localcache.Now()
	for entry := range strings.FieldsSeq(string(log.Data)) {
		ttlText, endText, _ := strings.Cut(entry, "=")
		ttl, _ := strconv.ParseInt(ttlText, 10, 64)
		end, _ := strconv.ParseInt(endText, 10, 64)
		unusedFor := time.Duration(end)*time.Minute - log.TTL
		latest = max(latest, now.Add(-max(TTL(ttl), unusedFor)))
	}
	return latest
}
