package l2

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/lua"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/localcache"
)

// Leases sets and replaces leases. A lease gives one node of the fleet the right to load a key. It is a marker in the key itself, so any
// write ends it. A loaded value replaces only that marker, so it never overwrites a value written during the load.
type Leases struct{ store *Store }

// Markers start with ReservedPrefix, so Set refuses values that do.
const (
	ReservedPrefix = keycodec.Reserved
	leasePrefix    = ReservedPrefix + "lease\x00"
	AbsentMarker   = ReservedPrefix + "absent"
)

// NewLease returns a unique marker that names no holder: see Holders.NewLease. It ends with a zero byte and the load's
// traceparent, if any, so that waiting nodes can link to the load.
func NewLease(traceParent string) string { return newMarker(leasePrefix, "", traceParent) }

// NewWriteMarker is NewLease for a write to the source. The value of such a write is new, even if the source that loaders read lags.
func NewWriteMarker(traceParent string) string { return newMarker(leasePrefix+"w", "", traceParent) }

func newMarker(prefix, holder, traceParent string) string {
	lease := prefix + rand.Text() + holder
	if traceParent != "" {
		lease += "\x00" + traceParent
	}
	return lease
}

// LeaseTrace returns the traceparent of a marker, or "".
func LeaseTrace(lease []byte) string {
	_, traceParent, _ := bytes.Cut(bytes.TrimPrefix(lease, []byte(leasePrefix)), []byte{0})
	return string(traceParent)
}

func isLease(data []byte) bool { return bytes.HasPrefix(data, []byte(leasePrefix)) }

// IsWriteMarker reports whether a lease comes from NewWriteMarker.
func IsWriteMarker(data []byte) bool { return bytes.HasPrefix(data, []byte(leasePrefix+"w")) }

// IsReserved reports whether data starts with ReservedPrefix.
func IsReserved(data []byte) bool { return bytes.HasPrefix(data, []byte(ReservedPrefix)) }

// Acquire takes the lease on an empty key. It returns false if the key is no longer empty.
func (ls *Leases) Acquire(ctx context.Context, key, lease string, ttl time.Duration) (acquired bool, err error) {
	return ls.acquire(ctx, "SET", key, lease, func(ctx context.Context, redis rueidis.Client) (bool, error) {
		err := redis.Do(ctx, leaseCommand(redis, key, lease, ttl)).Error()
		return err == nil, err
	})
}

func leaseCommand(redis rueidis.Client, key, lease string, ttl time.Duration) rueidis.Completed {
	return redis.B().Set().Key(key).Value(lease).Nx().Px(ttl).Build()
}

// acquireOrFetch is Acquire for a key that has not been read. If it does not get the lease, it returns what Fetch would, usually from the same round trip.
func (ls *Leases) acquireOrFetch(ctx context.Context, key, lease string, ttl time.Duration) (found Reply, acquired bool) {
	s, read, attempts := ls.store.Servers.Of("", key), new(Reply), 0 // after an error, the command may still write to read
	acquired, err := ls.acquire(ctx, "PIPELINE SET", key, lease, func(ctx context.Context, redis rueidis.Client) (bool, error) {
		attempts++ // a second one follows a redirection
		began := localcache.Now()
		results := redis.DoMulti(ctx, leaseCommand(redis, key, lease, ttl), redis.B().Get().Key(key).Build(), redis.B().Pttl().Key(key).Build())
		value, getErr := results[1].ToMessage()
		pttl, pttlErr := results[2].AsInt64()
		if *read = (Reply{State: Unavailable}); getErr == nil && pttlErr == nil {
			*read = classify(value, pttl, began)
			read.Shard = s.ShardFor(key, attempts == 1)
		}
		return results[0].Error() == nil, results[0].Error()
	})
	switch {
	case acquired:
		return Reply{State: Missing}, true
	case errors.Is(err, context.DeadlineExceeded):
		return Reply{State: Unavailable, Err: err}, false
	case err != nil || read.State == Unavailable: // Fetch conclusive what each failure means, and repeats a read on a broken connection
		return ls.store.Fetch(ctx, key), false
	}
	ls.store.Servers.RaiseMinWatermark(key)
	return *read, false
}

// acquire sends a command that sets a lease. If the outcome is unknown, the marker is removed, because nobody loads under it.
func (ls *Leases) acquire(ctx context.Context, operation, key, lease string, set command) (acquired bool, err error) {
	dropMarker := func(err error) { ls.dropMarker(err, key, lease) }
	acquired, err = ls.store.write(ctx, keyWrite{key: key, operation: operation, bytes: len(lease), do: set, late: dropMarker})
	if err != nil {
		dropMarker(err)
	}
	return acquired, err
}

// Mark overwrites a key with a marker. If that fails, the marker is removed, as in Acquire.
func (ls *Leases) Mark(ctx context.Context, key, marker string, ttl time.Duration) error {
	err := ls.store.Put(ctx, key, []byte(marker), ttl, func(err error) { ls.dropMarker(err, key, marker) })
	if err != nil {
		ls.dropMarker(err, key, marker)
	}
	return err
}

// dropMarker queues the removal of a marker, unless err is Redis's reply that it did not set the marker. It ignores ordinary values.
func (ls *Leases) dropMarker(err error, key, marker string) {
	if !reply.IsError(err) && isLease([]byte(marker)) {
		ls.store.Undelivered.enqueueMarker(key, marker, 0)
	}
}

var replaceScript = lua.NewScript(lua.Replace)

// Replace stores data if the key still holds expected, and reports whether it did. A ttl of 0 deletes the key. If Replace fails, it
// removes both the old and the new marker.
func (ls *Leases) Replace(ctx context.Context, key, expected string, data []byte, ttl time.Duration) (replaced bool, err error) {
	p := Replacement{Key: key, Expected: expected, Data: data, TTL: ttl}
	return ls.replace(ctx, p, ls.declaredTombstone(p))
}

// replace implements Replace. tombstone is a further key for the script to declare, or nil.
func (ls *Leases) replace(ctx context.Context, p Replacement, tombstone []string) (replaced bool, err error) {
	key, expected, value, ttl := p.Key, p.Expected, rueidis.BinaryString(p.Data), p.TTL
	dropMarkers := func(err error) {
		ls.dropMarker(err, key, value)
		ls.dropMarker(nil, key, expected)
	}
	args := append([]string{expected, value, milliseconds(ttl)}, secondLagTombstone(key)...)
	run := scriptOn(replaceScript, "+get +set +del", append([]string{key}, tombstone...), args)
	bytes := len(expected) + len(value)
	replaced, err = ls.store.write(ctx, keyWrite{key: key, operation: "EVALSHA", bytes: bytes, do: run, late: dropMarkers})
	if tombstone != nil && reply.Is(err, reply.TryAgain) {
		return ls.replaceInMigration(ctx, p)
	}
	if err != nil {
		dropMarkers(err)
	} else if replaced && ttl > 0 { // the script has run SET
		ls.store.recordWritten(ctx, key)
	}
	return replaced, err
}

// Release releases a lease without storing a result. It restores the value of over, which the lease has replaced; over may be nil.
//
// If Redis refuses the script, Release deletes the key or lets it expire, so that other nodes need not wait for the lease.
// That may delete a value written a moment ago, which costs a load.
func (ls *Leases) Release(ctx context.Context, key, lease string, over *Reply) {
	data, ttl := over.Remaining()
	_, err := ls.Replace(ctx, key, lease, data, ttl)
	if !send.IsRefusal(err) {
		return
	}
	if held := ls.store.Fetch(ctx, key); held.State != Leased || string(held.Data) != lease {
		return
	}
	if send.IsRefusal(ls.store.delete(ctx, []string{key})) {
		_, _ = ls.store.sender("", key).Set(ctx, key, []byte(lease), time.Millisecond)
	}
}

var replaceDueScript = lua.NewScript(lua.ReplaceDue)

// ReplaceDue is Replace for a value whose TTL is at most left, plus rounding. A value with a longer TTL was written again.
func (ls *Leases) ReplaceDue(ctx context.Context, key, expected string, data []byte, ttl, left time.Duration) (replaced bool, err error) {
	const rounding = 5 // milliseconds
	value := rueidis.BinaryString(data)
	replace := script(replaceDueScript, "+get +pttl +set +del", key, expected, value, milliseconds(ttl), strconv.FormatInt(left.Milliseconds()+rounding, 10))
	s := ls.store.Servers.Of("", key)
	_, err = s.Send.Once(ctx, "EVALSHA", func(ctx context.Context, redis rueidis.Client) (err error) {
		replaced, err = replace(ctx, s.Send.Isolating(redis))
		return err
	})
	if err != nil {
		ls.dropMarker(err, key, value)
	}
	return replaced, err
}

// A Lease is a marker to be set, with the result of the attempt.
type Lease struct {
	Key, Marker string
	Over        *Reply // the value or, for a single lease, the other lease that the marker replaces; nil if the key must be empty
	Found       *Reply // unless nil, it is set to what the key holds if the marker is not set; only for a single lease
	Acquired    bool
	Err         error
}

// TakeLeases sets markers, in as few round trips as their size allows. The caller has begun Work.
func (ls *Leases) TakeLeases(ctx context.Context, leases []Lease, ttl time.Duration) {
	switch l := &leases[0]; {
	case len(leases) > 1:
		ls.acquireMany(ctx, leases, ttl)
	case l.Found != nil:
		*l.Found, l.Acquired = ls.acquireOrFetch(ctx, l.Key, l.Marker, ttl)
	case l.Over != nil && l.Over.State == Leased: // Replace would take the marker for that load's result, and check the lag tombstone
		l.Acquired, l.Err = ls.ReplaceDue(ctx, l.Key, string(l.Over.Data), []byte(l.Marker), ttl, l.Over.TTL)
	case l.Over != nil:
		l.Acquired, l.Err = ls.Replace(ctx, l.Key, string(l.Over.Data), []byte(l.Marker), ttl)
	default:
		l.Acquired, l.Err = ls.Acquire(ctx, l.Key, l.Marker, ttl)
	}
}

func (ls *Leases) acquireMany(ctx context.Context, leases []Lease, ttl time.Duration) {
	keys := lists.Map(leases, func(l Lease) string { return l.Key })
	for i, result := range ls.store.each(ctx, false, "PIPELINE SET", keys, func(redis rueidis.Client, i int) rueidis.Completed {
		if l := leases[i]; l.Over != nil {
			return replaceCommand(redis, Replacement{Key: l.Key, Expected: rueidis.BinaryString(l.Over.Data), Data: []byte(l.Marker), TTL: ttl}, nil)
		}
		return leaseCommand(redis, keys[i], leases[i].Marker, ttl)
	}) {
		l, err := &leases[i], result.Error()
		if l.Acquired = err == nil; l.Acquired && l.Over != nil {
			n, _ := result.AsInt64()
			l.Acquired = n == 1
		}
		if err != nil && !rueidis.IsRedisNil(err) {
			l.Err = err
			ls.dropMarker(err, l.Key, l.Marker)
		}
	}
}

// CreateMany stores values under keys that hold nothing, after their pending deletions. It skips servers that refuse writes.
func (r *Store) CreateMany(ctx context.Context, values []Lease, ttl time.Duration) {
	waiting := make([]error, len(values))
	copy(waiting, r.Pending.AwaitDeletes(ctx, lists.Map(values, func(l Lease) string { return l.Key })...))
	var ready []int
	for i := range values {
		if values[i].Err = cmp.Or(waiting[i], r.AllowWrites("", values[i].Key)); values[i].Err == nil {
			ready = append(ready, i)
		}
	}
	sent := lists.Pick(values, ready)
	r.Leases.acquireMany(ctx, sent, ttl)
	for n, i := range ready {
		values[i] = sent[n]
	}
}

// A Replacement holds the arguments and the result of one Replace.
type Replacement struct {
	Key, Expected string
	Data          []byte
	TTL           time.Duration
	Replaced      bool
	Err           error
}

// ReplaceMany is Replace for several keys, in as few round trips as their size allows.
func (ls *Leases) ReplaceMany(ctx context.Context, replacements []Replacement) {
	keys := lists.Map(replacements, func(p Replacement) string { return p.Key })
	var migrating []*Replacement
	for i, result := range ls.store.each(ctx, false, "PIPELINE EVAL", keys, func(redis rueidis.Client, i int) rueidis.Completed {
		return replaceCommand(redis, replacements[i], ls.declaredTombstone(replacements[i]))
	}) {
		p := &replacements[i]
		n, err := result.AsInt64()
		p.Replaced, p.Err = n == 1, err
		if reply.Is(err, reply.TryAgain) {
			migrating = append(migrating, p)
		} else if err != nil {
			ls.dropMarker(err, p.Key, p.Expected)
		}
	}
	if len(migrating) > 0 {
		ls.replaceManyInMigration(ctx, migrating)
	}
}

// CreateEach is ReplaceMany for keys that must be empty. It ignores Expected, and every TTL must be positive.
func (ls *Leases) CreateEach(ctx context.Context, values []Replacement) {
	if len(values) == 1 {
		v := &values[0]
		v.Replaced, v.Err = ls.Acquire(ctx, v.Key, rueidis.BinaryString(v.Data), v.TTL)
		return
	}
	keys := lists.Map(values, func(v Replacement) string { return v.Key })
	for i, result := range ls.store.each(ctx, false, "PIPELINE SET", keys, func(redis rueidis.Client, i int) rueidis.Completed {
		return leaseCommand(redis, keys[i], rueidis.BinaryString(values[i].Data), values[i].TTL)
	}) {
		values[i].Replaced, values[i].Err = result.Error() == nil, reply.FirstError(result.Error())
	}
}

// replaceCommand sends the whole script, because a pipeline cannot react to NOSCRIPT.
func replaceCommand(redis rueidis.Client, p Replacement, tombstone []string) rueidis.Completed {
	return redis.B().Eval().Script(lua.Replace).Numkeys(int64(1+len(tombstone))).Key(p.Key).Key(tombstone...).
		Arg(p.Expected, rueidis.BinaryString(p.Data), milliseconds(p.TTL)).Arg(secondLagTombstone(p.Key)...).Build()
}
