package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/wrote"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// Invalidate evicts a Redis key from all caches that may hold it.
func (n *Node) Invalidate(full string, cause localcache.Cause) {
	n.tellMirrors(full, cause == localcache.Local)
	if cause == localcache.Local {
		n.Servers.RaiseFloor(full)
	} else if a := n.activity.Load(); a != nil && !servers.IsOwnKey(full) {
		a.announced(full, n.holder(full))
	}
	for c := range n.Holders(full) {
		c.Invalidate(full, cause)
	}
	n.Inputs.Invalidate(full)
}

// Overwritten evicts keys that this node writes or deletes, together with their fail-safe values. A writer calls it before the
// command and again after the reply, because the reply can overtake the push.
func (n *Node) Overwritten(full ...string) {
	for _, key := range full {
		n.tellMirrors(key, true)
		n.Servers.RaiseFloor(key)
		for c := range n.Holders(key) {
			c.Invalidate(key, localcache.Local)
			if c.Typed != nil {
				c.Typed.Overwritten(key)
			}
		}
		n.Inputs.Invalidate(key)
	}
}

// Announce tells the caller's session, and the nodes that get no pushes, about keys that this node has written. The error wraps ErrPending.
func (n *Node) Announce(ctx context.Context, full []string) error {
	wrote.Note(ctx)
	return n.Remote.Announce(ctx, full)
}

// AnnounceDeleted is Announce for keys that were deleted with markers for at least goneTTL.
func (n *Node) AnnounceDeleted(ctx context.Context, full []string, goneTTL time.Duration) error {
	wrote.Note(ctx)
	return n.Remote.AnnounceDeleted(ctx, full, goneTTL)
}

// help tells degraded nodes about written keys. It goes on after ctx has ended.
func (n *Node) help(ctx context.Context, full []string) {
	done := make(chan struct{})
	if ctx.Done() == nil || !n.spawn(ctx, nil, func(ctx context.Context) {
		defer close(done)
		n.Peers.Help(ctx, full)
	}) {
		n.Peers.Help(ctx, full)
		return
	}
	_ = background.Wait(ctx, done)
}

// Fence implements Client.Fence. Values that Redis did not store have no invalidations to wait for, so it drops them.
func (n *Node) Fence(ctx context.Context) error {
	began := localcache.Now()
	err := n.Servers.Fence(ctx)
	if err == nil {
		n.Unstored.Flush()
		for _, m := range n.allMirrors() {
			_ = n.Servers.CheckPlacement(ctx, n.Servers.All(), began) // otherwise the mirror's reads have to check
			m.Fenced(began)
		}
	}
	if errors.Is(err, tracking.ErrLinkDown) {
		for _, m := range n.allMirrors() { // a session's request goes on, and a copy would answer it until the bound has passed
			m.Fenced(began)
		}
		return fmt.Errorf("%.0w%.0w%w", errs.ErrUnavailable, errs.ErrDisconnected, err) // it matches them without their texts
	}
	return err
}

// FlushLocal empties L1 and voids all running fetches.
func (n *Node) FlushLocal(why servers.FlushReason) { n.flushUnder("", why) }

// flushUnder is FlushLocal for a change of the keys under a prefix. It spares the mirrors of other keys.
func (n *Node) flushUnder(prefix string, why servers.FlushReason) {
	for _, m := range n.allMirrors() { // first, so that a derived value of the next epoch cannot read the old copy
		if strings.HasPrefix(m.Prefix, prefix) || strings.HasPrefix(prefix, m.Prefix) {
			m.Flushed()
		}
	}
	n.Local.Flush()
	if n.NoRedis { // with Redis, a flush of L1 says nothing about the source
		for c := range n.typed {
			c.Typed.Emptied()
		}
	}
	n.Servers.RaiseAllFloors()
	n.flushed(why)
	n.wakeAll()
}

func (n *Node) flushed(why servers.FlushReason) {
	n.Flushes[why].Add(1)
	for _, c := range n.Caches() {
		c.Flushed(why)
	}
}

func (n *Node) wakeAll() {
	for c := range n.typed {
		c.Typed.WakeAll()
	}
	for _, m := range n.allMirrors() {
		m.Wake()
	}
}

// Flush implements Client.Flush.
func (n *Node) Flush(ctx context.Context) error {
	if n.Closed() {
		return errs.ErrClosed
	}
	n.FlushLocal(servers.FlushManual)
	if err := n.Remote.AnnounceEverything(ctx); err != nil {
		return fmt.Errorf("nearcache: flush: %w", err)
	}
	return nil
}

// Delete deletes Redis keys and leaves deletion markers for at least goneTTL. It returns nil, or one result per key.
// The caller has called Begin.
func (n *Node) Delete(ctx context.Context, full []string, goneTTL time.Duration) []error {
	n.Overwritten(full...)
	defer n.Overwritten(full...)
	failures := n.Remote.DeleteWithTombstones(ctx, full, goneTTL)
	return errs.AddPending(failures, len(full), n.AnnounceDeleted(ctx, full, goneTTL))
}

// DeletePrefix deletes all keys under a prefix, now or once Redis is back. The caller has called Begin.
func (n *Node) DeletePrefix(ctx context.Context, prefix string) error {
	wrote.Note(ctx)
	queue := &n.Remote.Undelivered
	times := queue.BeginPrefix(prefix) // a read of such a key now deletes it first
	n.flushUnder(prefix, servers.FlushManual)
	err := n.Remote.RunDetached(ctx, func(ctx context.Context) error {
		if err := n.Remote.Scanner.EmptyPrefix(ctx, prefix, times, nil); err != nil {
			queue.DeliverLater()
			return err
		}
		defer queue.CompletePrefix(prefix, times)
		return n.Remote.Swept(ctx)
	})
	if err != nil && !errors.Is(err, errs.ErrPending) {
		return errs.Pending(err)
	}
	return err
}

// clearBatch is the most keys that Clear reports at a time. SCAN may return more than it was asked for.
const clearBatch = 500

// Clear unlinks the items of the cache with this prefix. It spares nested caches and deletion markers, and calls pause after each batch.
func (n *Node) Clear(ctx context.Context, prefix string, pause func(ctx context.Context, keys int, more bool) error) (removed int64, err error) {
	markEmptied := func() error {
		return n.Remote.Tombstones.WriteForPrefixes(ctx, func(other string) bool { return other == prefix })
	}
	if _, err := n.Servers.Every(); err != nil {
		return 0, err
	}
	if err := markEmptied(); err != nil {
		return 0, err
	}
	spared := n.prefixesUnder(prefix)
	if _, err := n.Remote.Scanner.Sweep(ctx, &l2.Sweep{Prefix: prefix, Serial: true, Delete: func(batch l2.Batch) error {
		left := slices.DeleteFunc(batch.Keys, func(key string) bool { return l2.UnderOneOf(key, spared) || l2.IsTombstone(key) })
		for keys := range slices.Chunk(left, clearBatch) {
			n.Overwritten(keys...)
			unlinked, err := batch.Unlink(ctx, keys)
			removed, left = removed+unlinked, left[len(keys):]
			_ = n.Announce(ctx, keys) // Swept covers a failure
			if err == nil {
				err = pause(ctx, len(keys), batch.More || len(left) > 0)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}}); err != nil {
		return removed, fmt.Errorf("%w; call it again to continue", err)
	}
	return removed, errs.Join(markEmptied(), n.Remote.Swept(ctx))
}

// DeletedSince reports for each key whether it was deleted after the given instant without this node being told.
// It reads the deletion markers in Redis for keys whose invalidations may have been missed.
func (n *Node) DeletedSince(ctx context.Context, prefix string, keys []string, since []localcache.Instant) []bool {
	deleted := make([]bool, len(keys))
	var unsure []int
	for i, key := range keys {
		if n.mayMissDeletions(prefix, key, since[i]) {
			unsure = append(unsure, i)
		}
	}
	if len(unsure) > 0 {
		for j, until := range n.Remote.Tombstones.DeletedUntil(ctx, prefix, lists.Pick(keys, unsure)) {
			deleted[unsure[j]] = until >= since[unsure[j]]
		}
	}
	return deleted
}

func (n *Node) mayMissDeletions(prefix, key string, since localcache.Instant) bool {
	return !n.NoRedis && (!n.tracks(prefix) || !n.Servers.Of(prefix, key).TrackedSince(since, n.MaxStaleness))
}

// MustCheck reports whether DeletedSince would ask Redis about a key, and could expect an answer.
func (n *Node) MustCheck(prefix, key string, since localcache.Instant) bool {
	s := n.Servers.Of(prefix, key)
	reachable := !s.Unreachable() && (!s.Pushes() || s.Shard.AsOf() >= localcache.Now().Add(-n.MaxStaleness))
	return reachable && n.mayMissDeletions(prefix, key, since)
}
