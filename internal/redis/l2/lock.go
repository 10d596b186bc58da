package l2

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// lockSuffix begins like the suffix of a tombstone, so that Clear and prefix deletions spare a lock, also those of older releases.
const lockSuffix = lagSuffix + "\x00lock"

// abandonedTTL is how long the key of a lock stays after the lock has expired. It tells the next holder that the last one did not finish.
const abandonedTTL = 24 * time.Hour

// A Lock lets one node of the fleet update an item in the source. A lease cannot do that, because every write and deletion of the item
// ends it. So the lock is a companion key, which only other updates touch. One goroutine uses a Lock.
type Lock struct {
	Key string

	// Dirty means that the item's key may hold an older value than the source. The next holder inherits the flag.
	Dirty bool

	store *Store
	token string
	hold  time.Duration
	held  bool

	rival     string // the token of the holder that the last try has found
	sightings int    // how many tries in a row have found it
}

// promptTries is more than the pushes that one holder causes, by taking and renewing the lock.
const promptTries = 4

// Crowded reports whether pushes may wake the waiter although the lock does not change. That happens in a full
// tracking table, where each try evicts the key of another waiter.
func (l *Lock) Crowded() bool {
	return l.store.Servers.Capabilities().RegistersKeys && l.sightings > promptTries
}

func (l *Lock) noteRival(token string) {
	if token != l.rival {
		l.rival, l.sightings = token, 0
	}
	l.sightings++
}

// NewLock returns the lock of an item, without acquiring it. The lock expires after hold, unless it is renewed.
func (ls *Leases) NewLock(key string, hold time.Duration) *Lock {
	return &Lock{Key: tombstoneKey(key, lockSuffix), store: ls.store, token: ReservedPrefix + "lock\x00" + rand.Text(), hold: hold}
}

// TryAcquire acquires the lock if it is free or has expired. Otherwise it returns the longest useful wait before the next try.
func (l *Lock) TryAcquire(ctx context.Context) (acquired bool, wait time.Duration, err error) {
	if err := l.store.checkCircuit(l.Key); err != nil {
		return false, 0, err
	}
	l.Dirty = false
	if l.held, err = l.send(ctx, "SET", func(ctx context.Context, redis rueidis.Client) (bool, error) {
		err := redis.Do(ctx, leaseCommand(redis, l.Key, l.token, l.hold+abandonedTTL)).Error()
		return err == nil, err
	}); l.held || err != nil {
		return l.held, 0, err
	}
	registering := send.Registering(ctx, send.AllKeys) // the waiter needs the lock's push
	other := l.store.Fetch(registering, l.Key)
	if other.MayLeaveRegistration(registering) {
		l.store.Registrations.End(l.Key)
	}
	switch {
	case other.Err != nil || other.State == Missing:
		return false, 0, other.Err
	case other.TTL > abandonedTTL:
		l.noteRival(string(other.Data))
		return false, other.TTL - abandonedTTL, nil
	}
	// The script checks the TTL again, because the holder may renew the lock meanwhile.
	takeOver := script(replaceDueScript, "+get +pttl +set", l.Key, string(other.Data), l.token, milliseconds(l.hold+abandonedTTL), milliseconds(abandonedTTL))
	if other.TTL == NoExpiry { // another program has removed the TTL
		takeOver = l.replace(string(other.Data), l.hold+abandonedTTL)
	}
	l.Dirty = true
	l.held, err = l.send(ctx, "EVALSHA", takeOver)
	return l.held, 0, err
}

// Renew restarts the lock's time. It returns false if the lock is lost.
func (l *Lock) Renew(ctx context.Context) (held bool, err error) {
	held, err = l.send(ctx, "EVALSHA", l.replace(l.token, l.hold+abandonedTTL))
	l.held = held || reply.IsError(err) // after another error, send has queued the release
	return held, err
}

// Release ends the lock, if it is held. A dirty lock is not deleted but expires at once, without a wait for Redis.
func (l *Lock) Release(ctx context.Context) {
	switch {
	case l.held && l.Dirty:
		l.store.Undelivered.enqueueMarker(l.Key, l.token, abandonedTTL)
	case l.held:
		_, _ = l.send(ctx, "EVALSHA", l.replace(l.token, 0)) // if Redis refuses, the lock expires
	}
	l.held = false
}

func (l *Lock) replace(expected string, ttl time.Duration) command {
	return script(replaceScript, "+get +set +del", l.Key, expected, l.token, milliseconds(ttl))
}

// send writes the lock's key. If the outcome is unknown, it queues the lock's release.
func (l *Lock) send(ctx context.Context, operation string, do command) (ok bool, err error) {
	var stays time.Duration
	if l.Dirty {
		stays = abandonedTTL
	}
	releaseLater := func(err error) {
		if !reply.IsError(err) {
			l.store.Undelivered.enqueueMarker(l.Key, l.token, stays)
		}
	}
	ok, err = l.store.write(ctx, keyWrite{key: l.Key, operation: operation, do: do, late: releaseLater})
	if err != nil {
		releaseLater(err)
	}
	return ok && err == nil, err
}
