package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/wrote"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// Invalidate evicts a Redis key from all caches that may hold it.
func (n *Node) Invalidate(full string, cause localcache.Cause) {
	mirrored := n.Mirrors.changed(full, cause == localcache.Local)
	if cause == localcache.Tracking && !mirrored {
		n.avoidablePushes.Add(1)
	}
	if cause == localcache.Local {
		n.Servers.RaiseMinWatermark(full)
	} else if a := n.Watcher.Activity(); a != nil && !servers.IsOwnKey(full) {
		a.announced(full, n.Caches.holder(full))
	}
	for c := range n.Caches.Holders(full) {
		c.Invalidate(full, cause)
	}
	n.Inputs.Invalidate(full)
}

// Overwritten evicts keys that this node writes or deletes, together with their fail-safe values.
// A writer calls it before the command and again after the reply, because the reply can overtake the push.
func (n *Node) Overwritten(full ...string) {
	for _, key := range full {
		n.Mirrors.changed(key, true)
		n.Servers.RaiseMinWatermark(key)
		for c := range n.Caches.Holders(key) {
			c.Invalidate(key, localcache.Local)
			if c.Typed != nil {
				c.Typed.Overwritten(key)
			}
		}
		n.Inputs.Invalidate(key)
	}
}

// Announce tells the caller's session, and the nodes that get no pushes, about keys that this node has written.
// The error wraps ErrPending.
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
	detached := ctx.Done() != nil && n.spawn(ctx, nil, func(ctx context.Context) {
		defer close(done)
		n.Peers.Help(ctx, full)
	})
	if !detached {
		n.Peers.Help(ctx, full)
		return
	}
	_ = background.Wait(ctx, done)
}

// Fence implements Client.Fence. Values that Redis did not store have no invalidations to wait for, so it drops them.
func (n *Node) Fence(ctx context.Context) error {
	began := localcache.Now()
	err := n.Servers.Fence(ctx)
	if err == nil || n.NoRedis { // a session's request goes on after a failure, and must reach the loader
		n.Unstored.Flush()
	}
	if err == nil {
		for _, m := range n.Mirrors.all() {
			_ = n.Servers.CheckPlacement(ctx, n.Servers.All(), began) // otherwise the mirror's reads have to check
			m.Fenced(began)
		}
	}
	if errors.Is(err, tracking.ErrLinkDown) {
		for _, m := range n.Mirrors.all() {
			// A session's request goes on, and a copy would answer it until the bound has passed.
			m.Fenced(began)
		}
		return fmt.Errorf("%.0w%.0w%w", errs.ErrUnavailable, errs.ErrDisconnected, err) // %.0w omits their texts
	}
	return err
}

// FlushLocal empties L1 and voids all running fetches.
func (n *Node) FlushLocal(why servers.FlushReason) { n.flushUnder("", why) }

// flushUnder is FlushLocal for a change of the keys under a prefix. It spares the mirrors of other keys.
func (n *Node) flushUnder(prefix string, why servers.FlushReason) {
	for _, m := range n.Mirrors.all() { // first, so that a derived value of the next epoch cannot read the old copy
		if strings.HasPrefix(m.Prefix, prefix) || strings.HasPrefix(prefix, m.Prefix) {
			m.Flushed()
		}
	}
	n.Local.Flush()
	if n.NoRedis { // with Redis, a flush of L1 says nothing about the source
		for c := range n.Caches.typed {
			c.Typed.Emptied()
		}
	}
	n.Servers.RaiseAllMinWatermarks()
	n.flushed(why)
	n.wakeAll()
}

func (n *Node) flushed(why servers.FlushReason) {
	n.Flushes[why].Add(1)
	for _, c := range n.Caches.All() {
		c.Flushed(why)
	}
}

func (n *Node) wakeAll() {
	for c := range n.Caches.typed {
		c.Typed.WakeAll()
	}
	for _, m := range n.Mirrors.all() {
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
