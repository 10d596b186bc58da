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
	"github.com/go-nearcache/nearcache/internal/redis/lua"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/localcache"
)

// Some caches have to know that a key was deleted. For them Redis holds marks beside the key for a while:
//
//   - The lag mark is for Config.SourceLag; lua.Replace looks for it. The mark lives SourceLag longer than a lease that is taken at the same time. So if a
//     load began less than SourceLag after the deletion, the mark has more of its life left than the lease of the load. Then the result of the load is not
//     kept.
//   - The gone mark is for Config.FailSafe. A node that was cut off when the key was deleted looks for this mark before it returns a last good value: see
//     DeletedUntil.
//
// All other nodes forget their last good values at once. For that, a note is deleted together with the key, and Redis announces the deletion of the note. A
// mark would not do: Redis announces its end, too.
const (
	lagSuffix  = ReservedPrefix + "lag"
	GoneSuffix = ReservedPrefix + "gone"
	NoteSuffix = ReservedPrefix + "forget"
)

// EveryKey stands after a suffix in the marks of a whole cache, which begin with the prefix of the cache. They say that everything under the prefix was
// deleted.
const EveryKey = "*"

// IsMark is for whoever deletes all keys under a prefix: marks have to outlive that.
func IsMark(key string) bool {
	return strings.Contains(key, lagSuffix) || strings.Contains(key, GoneSuffix)
}

// noteLife is how long a note stays that was not deleted.
const noteLife = time.Minute

// Beside returns the name of a mark. The name has the prefix of the key, so the same rights and links are good for it, and it is in the slot of the key. The
// script lua.Replace does the same.
func Beside(key, suffix string) string {
	if _, rest, open := strings.Cut(key, "{"); open && strings.Index(rest, "}") > 0 {
		return key + suffix
	}
	return key + suffix + "{" + key + "}"
}

// marks are to be set: each says how long it lives.
type marks struct {
	names  []string
	values []Setting
}

func (m *marks) add(name string, life time.Duration) {
	m.names = append(m.names, name)
	m.values = append(m.values, Setting{Data: strconv.AppendInt(nil, life.Milliseconds(), 10), TTL: life})
}

// markDeleted sets the marks of keys that are about to be deleted. It returns the keys, followed by the notes to delete with them. A gone mark lives at least
// as long as gone, whatever the caches here want.
func (r *Store) markDeleted(ctx context.Context, keys []string, gone time.Duration) (withNotes []string, err error) {
	var m marks
	withNotes = keys
	for _, key := range keys {
		lag, wanted := r.Above.Marks(key)
		if lag > 0 {
			m.add(Beside(key, lagSuffix), lag)
		}
		if life := max(wanted, gone); life > 0 {
			note := Beside(key, NoteSuffix)
			m.add(Beside(key, GoneSuffix), life)
			m.add(note, noteLife)
			withNotes = append(slices.Clip(withNotes), note)
		}
	}
	if len(m.names) == 0 {
		return keys, nil
	}
	for _, err := range r.setMany(ctx, m.names, m.values) {
		if _, refused := rueidis.IsRedisErr(err); refused && gone == 0 {
			r.markRefused(err)
		} else if err != nil {
			return nil, err
		}
	}
	return withNotes, nil
}

// DeletedUntil reads the deletion markers of the keys under a prefix, and of the prefix itself. For each key it returns the latest
// instant at which the key may have been deleted.
func (r *Store) DeletedUntil(ctx context.Context, prefix string, keys []string) []localcache.Instant {
	names := append(lists.Map(keys, func(key string) string { return Beside(prefix+key, GoneSuffix) }), prefix+GoneSuffix+EveryKey)
	markers := r.FetchMany(ctx, names)
	if slices.ContainsFunc(markers, func(marker Reply) bool { return marker.State == Held }) {
		r.Lives(ctx, names, r.Servers.Owners(names), markers)
	}
	until := lists.Map(markers, func(marker Reply) localcache.Instant {
		if marker.State != Held {
			return math.MinInt64
		}
		ttl, err := strconv.ParseInt(string(marker.Data), 10, 64)
		if err != nil {
			return localcache.Never
		}
		marked := localcache.Now().Add(marker.Life - time.Duration(ttl)*time.Millisecond)
		return marked.Add(r.Servers.RemoteTimeout) // the deletion follows its marker within this time
	})
	return lists.Map(until[:len(keys)], func(own localcache.Instant) localcache.Instant { return max(own, until[len(keys)]) })
}

// Emptied is a cache whose items may all have been deleted, and how long its marks have to live: see markDeleted.
type Emptied struct {
	Prefix    string
	Lag, Gone time.Duration
}

// MarkEmptied is markDeleted for everything under the prefixes that chosen picks, of those caches here that have to know it. It comes before the deletions, and
// again after them: in between, nodes may have read what was about to be deleted.
func (r *Store) MarkEmptied(ctx context.Context, chosen func(prefix string) bool) error {
	var m marks
	var notes []string
	for _, cache := range r.Above.Emptied(chosen) {
		if cache.Gone > 0 {
			m.add(cache.Prefix+GoneSuffix+EveryKey, cache.Gone)
		}
		if cache.Gone > 0 || cache.Lag > 0 {
			notes = append(notes, cache.Prefix+NoteSuffix+EveryKey)
			m.add(notes[len(notes)-1], noteLife)
		}
	}
	for _, err := range r.setMany(ctx, m.names, m.values) {
		if reply.IsError(err) {
			r.markRefused(err)
		} else if err != nil {
			return err
		}
	}
	return firstNetworkError(r.DeleteEach(ctx, notes))
}

func firstNetworkError(errs []error) error {
	for _, err := range errs {
		if reply.IsNetworkError(err) {
			return err
		}
	}
	return nil
}

// markRefused warns that Redis does not take a mark, because Redis is full or the user lacks a right. That must not keep anybody from deleting.
func (r *Store) markRefused(err error) {
	if r.marksLog.Allow(time.Second) {
		r.Servers.Warn(context.Background(), "nearcache: deletion markers cannot be written: other nodes may serve deleted items from FailSafe, or store them from a lagging source", err)
	}
}

// A Note is a text that stands under a key for a while, among the texts of others.
type Note struct {
	Key, Text string
	Life      time.Duration
}

// AddNotes adds notes to what their keys hold. It returns the first error that came from the way to a server: who lacks the right to scripts, which no other
// write needs, writes all the same.
func (r *Store) AddNotes(ctx context.Context, notes []Note) error {
	keys := lists.Map(notes, func(n Note) string { return n.Key })
	now := strconv.FormatInt(time.Now().Unix(), 10)
	return firstNetworkError(lists.Map(r.each(ctx, false, "PIPELINE EVAL", keys, func(redis rueidis.Client, i int) rueidis.Completed {
		return redis.B().Eval().Script(lua.Note).Numkeys(1).Key(keys[i]).Arg(notes[i].Text, milliseconds(notes[i].Life), now).Build()
	}), rueidis.RedisResult.Error))
}
