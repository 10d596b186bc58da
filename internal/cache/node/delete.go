package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/wrote"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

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
