package l2

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// An Announcer completes a write: it tells all nodes what Redis does not push. An announcement must follow its command, because a node that
// handled it first could fetch the old value and keep it.
type Announcer interface {
	// Announce tells all nodes that keys have changed. If the broker does not accept that, it is queued, and the error wraps ErrPending.
	Announce(ctx context.Context, keys []string) error
	// AnnounceDeleted is Announce for deleted keys. For gone see DeleteWithTombstones.
	AnnounceDeleted(ctx context.Context, keys []string, gone time.Duration) error
	// AnnounceEverything is Announce for all keys.
	AnnounceEverything(ctx context.Context) error
	// Swept ends a sweep.
	Swept(ctx context.Context) error

	announceLater(keys ...string) // announces in the background
}

// pushed is the Announcer of a client with tracking. Redis has told all nodes already.
type pushed struct{}

func (pushed) Announce(context.Context, []string) error                       { return nil }
func (pushed) AnnounceDeleted(context.Context, []string, time.Duration) error { return nil }
func (pushed) AnnounceEverything(context.Context) error                       { return nil }
func (pushed) Swept(context.Context) error                                    { return nil }
func (pushed) announceLater(...string)                                        {}

// helping is the Announcer of a client with Degrade and a bus. Other nodes may get no pushes, but no write fails or is queued for them.
// A sweep flushes no L1, because the nodes that track would lose theirs too.
type helping struct {
	pushed
	store *Store
	help  func(ctx context.Context, keys []string)
	later func(keys []string)
	flush func(ctx context.Context) error
}

// HelpNodes makes all writes end with help, or with later where nothing may wait. It must precede them. flush announces all keys.
func (r *Store) HelpNodes(help func(ctx context.Context, keys []string), later func(keys []string), flush func(ctx context.Context) error) {
	r.Announcer = helping{store: r, help: help, later: later, flush: flush}
}

func (h helping) Announce(ctx context.Context, keys []string) error {
	if len(keys) > 0 {
		h.help(ctx, keys)
	}
	return nil
}

func (h helping) AnnounceDeleted(ctx context.Context, keys []string, gone time.Duration) error {
	return h.Announce(ctx, h.store.withNotes(keys, gone))
}

func (h helping) AnnounceEverything(ctx context.Context) error { return h.flush(ctx) }
func (h helping) announceLater(keys ...string)                 { h.later(keys) }

// evictUnpushed follows a command that has ended after its caller left. This node may have fetched the old values again.
func (r *Store) evictUnpushed(keys ...string) {
	for _, key := range keys {
		if !r.Servers.Of("", key).PushesAll() {
			r.Caches.Announced(key) // a bus does not bring a node its own announcement
		}
	}
}

// withNotes returns deleted keys, followed by the notes that make other nodes drop their last good values.
func (r *Store) withNotes(keys []string, gone time.Duration) []string {
	all := slices.Clip(keys)
	for _, key := range keys {
		if _, wanted := r.Caches.TombstoneTTLs(key); max(wanted, gone) > 0 {
			all = append(all, tombstoneKey(key, NoteSuffix))
		}
	}
	return all
}

// Nodes are the other nodes on the bus.
type Nodes interface {
	Announce(ctx context.Context, keys []string, timeout time.Duration) error // for each message
	AnnounceEverything(ctx context.Context) error
	Away() error // why the broker is known to be unavailable, or nil
}

// onBus is the Announcer of a client whose source of invalidations is a bus.
type onBus struct {
	store *Store
	nodes Nodes
}

// UseBus makes all writes end with an announcement. It must precede them.
// A write waits for the broker as it does for Redis: each message gets RemoteTimeout.
func (r *Store) UseBus(nodes Nodes) {
	bus := onBus{store: r, nodes: nodes}
	r.Announcer, r.Unannounced.send = bus, bus.publishPending
}

func (b onBus) Announce(ctx context.Context, keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	send := func() error { return b.nodes.Announce(ctx, keys, b.store.RemoteTimeout) }
	return b.publish(send, func() { b.announceLater(keys...) })
}

func (b onBus) AnnounceDeleted(ctx context.Context, keys []string, gone time.Duration) error {
	return b.Announce(ctx, b.store.withNotes(keys, gone))
}

func (b onBus) AnnounceEverything(ctx context.Context) error {
	return b.publish(func() error { return b.flushNodes(ctx, b.store.RemoteTimeout) }, func() {
		b.store.Unannounced.BeginPrefix("")
		b.store.Unannounced.DeliverLater()
	})
}

func (b onBus) flushNodes(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := background.WithTimeout(ctx, timeout)
	defer cancel()
	return b.nodes.AnnounceEverything(ctx)
}

// Swept flushes L1 on all nodes. They may hold keys that Redis had evicted, which no sweep finds.
func (b onBus) Swept(ctx context.Context) error {
	if b.store.hasRedis() {
		b.store.Caches.ForgetAll(servers.FlushManual)
	}
	return b.AnnounceEverything(ctx)
}

func (b onBus) announceLater(keys ...string) {
	b.store.Unannounced.enqueue(pendingKey{remaining: 1}, keys...)
}

// publish calls send, and queue if that fails. It does not wait for a broker that is away once an
// announcement has failed. Until then the outage may be a short reconnect.
func (b onBus) publish(send func() error, queue func()) (err error) {
	if b.store.Unannounced.Waiting.Load() > 0 {
		err = b.nodes.Away()
	}
	if err == nil {
		err = send()
	}
	if err != nil {
		queue()
		return errs.Pending(err)
	}
	return nil
}

// publishPending is deletePending for announcements. Its timeout grows with the wait, so that a slow broker gets them too.
func (b onBus) publishPending(ctx context.Context) (progress bool, blocked, err error) {
	u := &b.store.Unannounced
	keys := slices.Concat(slices.Collect(u.readyKeys)...) // few large messages cost a slow broker less
	prefixes, _ := u.readyPrefixes()
	timeout := u.store.RemoteTimeout + time.Since(u.since)
	if len(keys) > 0 {
		err = b.nodes.Announce(ctx, lists.Map(keys, func(d deletion) string { return d.name }), timeout)
		if err == nil {
			for _, d := range keys {
				u.complete(d, false)
			}
			progress = true
		}
	}
	if len(prefixes) > 0 {
		err = b.flushNodes(ctx, timeout)
		if err == nil {
			for prefix, version := range prefixes {
				u.CompletePrefix(prefix, version)
			}
			progress = true
		}
	}
	if errors.Is(err, broadcast.ErrClosed) {
		blocked = err // permanent, so Close must not wait
	}
	return progress, blocked, err
}

// Waiting returns the sum of both queues.
func (r *Store) Waiting() Waiting {
	sum, other := r.Undelivered.Stats(), r.Unannounced.Stats()
	sum.Keys, sum.Prefixes, sum.Delivered = sum.Keys+other.Keys, sum.Prefixes+other.Prefixes, sum.Delivered+other.Delivered
	if sum.Since.IsZero() || !other.Since.IsZero() && other.Since.Before(sum.Since) {
		sum.Since = other.Since
	}
	return sum
}

func (u *Undelivered) announces() bool { return u == &u.store.Unannounced }
