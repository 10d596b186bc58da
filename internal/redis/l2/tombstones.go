package l2

import (
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/ratelimit"
	"github.com/go-nearcache/nearcache/internal/redis/keyslot"
	"github.com/go-nearcache/nearcache/internal/redis/lua"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// Tombstones writes and reads tombstones, the companion keys that record a deletion for a while:
//
//   - The lag tombstone serves Config.SourceLag. Its TTL is SourceLag plus the TTL of a lease. It therefore outlives the lease of any load
//     that began within SourceLag of the deletion, and lua.Replace does not store the result of such a load. A write sets it too: see WriteLag.
//   - The gone tombstone serves Config.FailSafe. A node that was disconnected during the deletion checks it before serving a last good
//     value: see LastDeletions.
//
// Connected nodes drop their last good values at once, because Redis pushes the deletion of a note that is deleted with the key.
// A tombstone cannot do that job, because Redis also pushes its expiry.
type Tombstones struct {
	store      *Store
	refusalLog ratelimit.Limit
	logged     loggedTTLs
}

// The suffixes of companion keys.
const (
	lagSuffix   = ReservedPrefix + "lag"
	GoneSuffix  = ReservedPrefix + "gone"
	NoteSuffix  = ReservedPrefix + "forget"
	ProbeSuffix = ReservedPrefix + "probe" // never written: see send.Client.RecheckRefusals
)

// EveryKey ends the name of a whole cache's tombstone or note: prefix, suffix, EveryKey. It means that all keys under the prefix were deleted.
const EveryKey = "*"

// IsTombstone reports whether a key is a tombstone or a Lock, which must survive the deletion of its prefix.
func IsTombstone(key string) bool {
	return strings.Contains(key, lagSuffix) || strings.Contains(key, GoneSuffix)
}

// noteTTL is the TTL of a note, in case its deletion fails.
const noteTTL = time.Minute

// CompanionKey returns the name of a key that belongs to another. The name shares the key's cluster slot and prefix, so the same
// scripts, ACL rules and tracking connections cover it. The suffix has no braces.
func CompanionKey(key, suffix string) string {
	name := tombstoneKey(key, suffix)
	if slot := tracking.Slot(key); strings.ContainsAny(key, "{}") && tracking.Slot(name) != slot {
		return keyslot.KeyInSlot(key+suffix, slot) // a key with a stray brace cannot be a hash tag
	}
	return name
}

// tombstoneKey returns the name of a key's tombstone or note, as all releases and lua.Replace compute it. It differs from CompanionKey
// only for a key with a brace but no hash tag, whose tombstone is in another slot.
func tombstoneKey(key, suffix string) string {
	if keyslot.HasHashTag(key) {
		return key + suffix
	}
	return key + suffix + "{" + key + "}"
}

// secondLagTombstone returns the lag tombstone that lua.Replace can reach in a cluster if it cannot reach the usual one. Otherwise it returns nil.
func secondLagTombstone(key string) []string {
	if !strings.ContainsAny(key, "{}") {
		return nil
	}
	if name := CompanionKey(key, lagSuffix); name != tombstoneKey(key, lagSuffix) {
		return []string{name}
	}
	return nil
}

// A tombstoneBatch holds tombstones and notes to set. The value of each is its TTL in milliseconds.
type tombstoneBatch struct {
	names  []string
	values []Setting
	goneOf map[int]string // the key of each gone tombstone, by its index
	ttls   []ttlEntry     // of the gone tombstones, without duplicates
}

// noteGone records that the batch has a gone tombstone for a key of the cache with the given prefix.
func (m *tombstoneBatch) noteGone(prefix string, ttl time.Duration) {
	if entry := (ttlEntry{prefix, ttl}); !slices.Contains(m.ttls, entry) {
		m.ttls = append(m.ttls, entry)
	}
}

func (m *tombstoneBatch) add(name string, ttl time.Duration) {
	m.names = append(m.names, name)
	m.values = append(m.values, Setting{Data: strconv.AppendInt(nil, ttl.Milliseconds(), 10), TTL: ttl})
}

// write sets a batch, and returns the errors.
//
// A full Redis accepts deletions but no SET, so a script writes what it has refused. That exceeds maxmemory. To limit the excess, one
// tombstone for a whole cache replaces the long-lived gone tombstones of its keys, and its entry in the TTL log.
func (t *Tombstones) write(ctx context.Context, m *tombstoneBatch) (failures []error) {
	var again []string
	var ttls map[string]time.Duration
	setAgain := func(name string, ttl time.Duration) {
		if ttls[name] == 0 {
			again = append(again, name)
		}
		lists.Put(&ttls, name, max(ttls[name], ttl))
	}
	results, unlogged := t.setAndLog(ctx, m)
	for _, entry := range unlogged {
		setAgain(entry.prefix+GoneSuffix+EveryKey, ttlLogLife)
	}
	for i, result := range results {
		err := result.Error()
		if !reply.Is(err, reply.OutOfMemory) {
			failures = append(failures, err)
			continue
		}
		name := m.names[i]
		if prefix := t.store.Caches.PrefixOf(m.goneOf[i]); prefix != "" {
			name = prefix + GoneSuffix + EveryKey
		}
		setAgain(name, m.values[i].TTL)
	}
	return append(failures, lists.Map(t.store.each(ctx, true, "PIPELINE EVAL", again, func(redis rueidis.Client, i int) rueidis.Completed {
		return redis.B().Eval().Script(lua.SetTombstone).Numkeys(1).Key(again[i]).Arg(milliseconds(ttls[again[i]])).Build()
	}), rueidis.RedisResult.Error)...)
}

// setAndLog sets a batch, and writes the TTL logs in the same round trip. It returns the results of the batch, and the
// entries that a full Redis has refused. A user who may not run scripts must still be able to delete.
func (t *Tombstones) setAndLog(
	ctx context.Context, m *tombstoneBatch,
) (results []rueidis.RedisResult, unlogged []ttlEntry) {
	entries, n, began := t.renewLog(m.ttls), len(m.names), localcache.Now()
	keys := slices.Concat(m.names, lists.Map(entries, func(e ttlEntry) string { return ttlLogKey(e.prefix) }))
	results = t.store.eachRepeated(ctx, "PIPELINE SET", keys, func(redis rueidis.Client, i int) rueidis.Completed {
		if i >= n {
			return entries[i-n].command(redis)
		}
		return redis.B().Set().Key(m.names[i]).Value(rueidis.BinaryString(m.values[i].Data)).Px(m.values[i].TTL).Build()
	})
	for i, entry := range entries {
		err := results[n+i].Error()
		t.logged.note(entry, began, err)
		if reply.Is(err, reply.OutOfMemory) {
			unlogged = append(unlogged, entry)
		}
	}
	return results[:n], unlogged
}

func (t *Tombstones) addLag(m *tombstoneBatch, key string, lag time.Duration) {
	if lag > 0 {
		m.add(tombstoneKey(key, lagSuffix), lag)
		if second := secondLagTombstone(key); second != nil && t.store.Servers.Slotted() {
			m.add(second[0], lag)
		}
	}
}

// WriteLag sets the lag tombstones of keys that have changed in the source and are about to get their new values. Such a value does not
// prevent every load: it may be of another version, expire or be evicted. WriteLag returns only network errors.
func (t *Tombstones) WriteLag(ctx context.Context, keys ...string) error {
	var m tombstoneBatch
	for _, key := range keys {
		lag, _ := t.store.Caches.TombstoneTTLs(key)
		t.addLag(&m, key, lag)
	}
	if len(m.names) == 0 {
		return nil
	}
	return t.store.RunDetached(ctx, func(ctx context.Context) error { return t.writeOrWarn(ctx, &m) })
}

// WithinLag reports for each key whether a load that begins now may miss its last change. It is for refreshes, which have no lease
// that lua.Replace could compare with the lag tombstone. A tombstone that cannot be read counts as present.
func (t *Tombstones) WithinLag(ctx context.Context, keys []string, leaseTTL time.Duration) []bool {
	names := lists.Map(keys, func(key string) string { return tombstoneKey(key, lagSuffix) })
	replies := make([]Reply, len(names))
	t.store.FetchTTLs(ctx, names, t.store.Servers.Owners(names), replies)
	return lists.Map(replies, func(tombstone Reply) bool { return tombstone.TTLErr != nil || tombstone.TTL > leaseTTL })
}

// LagEnd returns the instant before which a load may miss a key's last change.
func (t *Tombstones) LagEnd(ctx context.Context, key string, leaseTTL time.Duration) (localcache.Instant, error) {
	tombstone := t.store.Fetch(ctx, tombstoneKey(key, lagSuffix))
	if tombstone.State != Held {
		return math.MinInt64, tombstone.Err
	}
	return localcache.Now().Add(tombstone.TTL - leaseTTL), tombstone.TTLErr
}

// writeOrWarn is write for tombstones whose refusal must not prevent the change. It returns the first network error.
func (t *Tombstones) writeOrWarn(ctx context.Context, m *tombstoneBatch) error {
	for _, err := range t.write(ctx, m) {
		if reply.IsError(err) {
			t.warnRefused(err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// writeForKeys sets the tombstones of keys that are about to be deleted. It returns the keys, followed by the notes to delete with them.
// gone is the minimum TTL of the gone tombstones, whatever the caches of this node need.
func (t *Tombstones) writeForKeys(ctx context.Context, keys []string, gone time.Duration) (withNotes []string, err error) {
	var m tombstoneBatch
	withNotes = slices.Clip(keys) // the first append copies the caller's slice
	for _, key := range keys {
		lag, wanted := t.store.Caches.TombstoneTTLs(key)
		t.addLag(&m, key, lag)
		if ttl := max(wanted, gone); ttl > 0 {
			note := tombstoneKey(key, NoteSuffix)
			lists.Put(&m.goneOf, len(m.names), key)
			m.add(tombstoneKey(key, GoneSuffix), ttl)
			m.noteGone(t.store.Caches.PrefixOf(key), ttl)
			m.add(note, noteTTL)
			withNotes = append(withNotes, note)
		}
	}
	if len(m.names) == 0 {
		return keys, nil
	}
	for _, err := range t.write(ctx, &m) {
		if reply.IsError(err) && gone == 0 {
			t.warnRefused(err)
		} else if err != nil {
			return nil, err
		}
	}
	return withNotes, nil
}

// A Deletion is what the gone tombstones say about a key.
type Deletion struct {
	Until   localcache.Instant // the latest instant at which the key may have been deleted
	Expired localcache.Instant // the same for a deletion whose tombstone has expired: see ttl_log.go
	Unknown bool               // a tombstone could not be read, so there may be a later deletion
}

// LastDeletions reads the gone tombstones of the keys under a prefix, that of the prefix itself, and its TTL log.
func (t *Tombstones) LastDeletions(ctx context.Context, prefix string, keys []string) []Deletion {
	names := lists.Map(keys, func(key string) string { return tombstoneKey(prefix+key, GoneSuffix) })
	names = append(names, prefix+GoneSuffix+EveryKey, ttlLogKey(prefix))
	replies := t.store.FetchMany(ctx, names)
	held := t.store.Servers.Owners(names)
	for i, reply := range replies {
		if reply.State != Held {
			held[i] = nil
		}
	}
	t.store.FetchTTLs(ctx, names, held, replies)

	ofAll, log := t.deletionOf(replies[len(keys)]), replies[len(keys)+1]
	expired := lastExpired(log)
	unknown := ofAll.Unknown || log.Err != nil || log.TTLErr != nil
	return lists.Map(replies[:len(keys)], func(tombstone Reply) Deletion {
		own := t.deletionOf(tombstone)
		return Deletion{Until: max(own.Until, ofAll.Until), Expired: expired, Unknown: own.Unknown || unknown}
	})
}

// GoneOwners returns the servers of the two tombstones that LastDeletions reads for a key.
func (t *Tombstones) GoneOwners(prefix, key string) [2]*servers.Server {
	pool := t.store.Servers
	return [2]*servers.Server{pool.Of("", tombstoneKey(prefix+key, GoneSuffix)), pool.Of(prefix, GoneSuffix+EveryKey)}
}

func (t *Tombstones) deletionOf(tombstone Reply) Deletion {
	if tombstone.State != Held {
		return Deletion{Until: math.MinInt64, Unknown: tombstone.State != Missing}
	}
	ttl, err := strconv.ParseInt(string(tombstone.Data), 10, 64)
	if err != nil {
		return Deletion{Until: localcache.Never}
	}
	marked := localcache.Now().Add(tombstone.TTL - time.Duration(ttl)*time.Millisecond)
	deleted := marked.Add(t.store.RemoteTimeout) // the deletion follows its tombstone within this time
	return Deletion{Until: deleted, Unknown: tombstone.TTLErr != nil}
}

// Emptied is a cache whose items may all have been deleted, with the TTLs of its tombstones.
type Emptied struct {
	Prefix    string
	Lag, Gone time.Duration
}

// WriteForPrefixes is writeForKeys for this node's caches with the chosen prefixes. Call it before and after deleting their keys,
// because nodes may read the old values in between.
func (t *Tombstones) WriteForPrefixes(ctx context.Context, chosen func(prefix string) bool) error {
	var m tombstoneBatch
	var notes []string
	for _, cache := range t.store.Caches.Emptied(chosen) {
		if cache.Gone > 0 {
			m.add(cache.Prefix+GoneSuffix+EveryKey, cache.Gone)
			m.noteGone(cache.Prefix, cache.Gone)
		}
		if cache.Gone > 0 || cache.Lag > 0 {
			notes = append(notes, cache.Prefix+NoteSuffix+EveryKey)
			m.add(notes[len(notes)-1], noteTTL)
		}
	}
	if err := t.writeOrWarn(ctx, &m); err != nil {
		return err
	}
	err := firstNetworkError(t.store.DeleteEach(ctx, notes))
	_ = t.store.Announce(ctx, notes) // it is queued after a failure
	return err
}

func firstNetworkError(errs []error) error {
	for _, err := range errs {
		if reply.IsNetworkError(err) {
			return err
		}
	}
	return nil
}

// warnRefused logs that Redis refuses a tombstone, usually because of the ACL. That must not prevent the deletion.
func (t *Tombstones) warnRefused(err error) {
	if t.refusalLog.Allow(time.Second) {
		t.store.Warn(context.Background(), "nearcache: deletion markers cannot be written: other nodes may serve deleted items from FailSafe, or store them from a lagging source", err)
	}
}

// A Note is a text with its own TTL. One key holds the notes of several writers.
type Note struct {
	Key, Text string
	TTL       time.Duration
}

// AddNotes adds notes to their keys. It returns one result per note: only network errors, so that a user whose ACL denies scripts can still write.
func (r *Store) AddNotes(ctx context.Context, notes []Note) []error {
	keys := lists.Map(notes, func(n Note) string { return n.Key })
	now := strconv.FormatInt(time.Now().Unix(), 10)
	return lists.Map(r.each(ctx, false, "PIPELINE EVAL", keys, func(redis rueidis.Client, i int) rueidis.Completed {
		return redis.B().Eval().Script(lua.Note).Numkeys(1).Key(keys[i]).Arg(notes[i].Text, milliseconds(notes[i].TTL), now).Build()
	}), func(result rueidis.RedisResult) error {
		if err := result.Error(); reply.IsNetworkError(err) {
			return err
		}
		return nil
	})
}
