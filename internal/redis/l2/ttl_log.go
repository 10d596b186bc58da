package l2

import (
	"context"
	"math"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/lua"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/localcache"
)

// A writer chooses a gone tombstone's TTL by its own configuration, so a reader may keep a value for longer.
// A missing tombstone then does not rule out a deletion. Therefore each cache has a TTL log in Redis, which says
// until when writers have used each TTL. Releases without the log ignore its key.

const (
	ttlLogLife = 30 * 24 * time.Hour

	// ttlLogRenewal is how soon a writer restores an entry that Redis has lost.
	ttlLogRenewal = time.Second

	// ttlEntryLife is how long a written entry covers new deletions. lua.LogTombstoneTTL leaves at least five minutes.
	ttlEntryLife = 4 * time.Minute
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

// loggedTTLs remembers when this node has written each entry, so that most deletions need not.
type loggedTTLs struct {
	mu      sync.Mutex
	written map[ttlEntry]localcache.Instant // when the last accepted write began
	renewed map[ttlEntry]localcache.Instant // when the last write in the background began
}

// writtenWithin reports whether Redis has accepted an entry that was sent less than age ago.
func (l *loggedTTLs) writtenWithin(e ttlEntry, age time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	written, ok := l.written[e]
	return ok && localcache.Now().Sub(written) < age
}

// note records the result of a write. A refusal counts as written, because no later attempt would succeed.
func (l *loggedTTLs) note(e ttlEntry, began localcache.Instant, err error) {
	if err != nil && !send.IsUnsupported(err) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	lists.Put(&l.written, e, began)
}

// beginRenewal reports false if another renewal of the entry has just begun.
func (l *loggedTTLs) beginRenewal(e ttlEntry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := localcache.Now()
	if last, ok := l.renewed[e]; ok && now.Sub(last) < ttlLogRenewal {
		return false
	}
	lists.Put(&l.renewed, e, now)
	return true
}

// renewLog returns the entries that a deletion has to write with its tombstones, and renews the others that are due.
//
// In a cluster, the log may be on a shard that does not answer. So a deletion waits only for an entry that may have
// ended: if the node exited before that is written, a reader would take an expired tombstone for no deletion.
func (t *Tombstones) renewLog(entries []ttlEntry) (awaited []ttlEntry) {
	for _, e := range entries {
		switch {
		case e.ttl >= ttlLogLife || t.logged.writtenWithin(e, ttlLogRenewal):
		case !t.store.Servers.Slotted():
			awaited = append(awaited, e)
		case t.store.sender("", ttlLogKey(e.prefix)).Circuit.IsOpen(): // a dead shard holds up no deletion
		case t.logged.writtenWithin(e, ttlEntryLife):
			t.renewInBackground(e)
		default:
			awaited = append(awaited, e)
		}
	}
	return awaited
}

// renewInBackground makes one attempt. If all attempts fail, a deletion writes the entry before it ends.
func (t *Tombstones) renewInBackground(e ttlEntry) {
	work := t.store.Work
	if !t.logged.beginRenewal(e) || !work.Begin() {
		return
	}
	go func() {
		defer work.End()
		ctx, began := work.WithValues(context.Background()), localcache.Now()
		command := func(redis rueidis.Client, _ int) rueidis.Completed { return e.command(redis) }
		results := t.store.eachRepeated(ctx, "PIPELINE EVAL", []string{ttlLogKey(e.prefix)}, command)
		t.logged.note(e, began, results[0].Error())
	}()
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
