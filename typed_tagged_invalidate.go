package nearcache

import (
	"context"
	"errors"
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/tags"
	"github.com/go-nearcache/nearcache/internal/cache/write"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

func (t *typedTagged) InvalidateTags(ctx context.Context, tags []string) error {
	if slices.ContainsFunc(tags, keycodec.LooksLikePattern) {
		t.items.Reads.WarnOnce(readthrough.PatternTag, "nearcache: a tag is not a pattern, so its * matches only "+
			"itself: name each tag, give the items a common tag, or use InvalidateAll")
	}
	t.items.checkScope(ctx)
	if t.index.CheckTags(tags) == nil && t.deferTags(ctx, tags...) {
		return nil
	}
	return t.index.InvalidateTags(ctx, tags)
}

func (t *typedTagged) InvalidateAll(ctx context.Context) error {
	t.items.checkScope(ctx)
	if t.deferTags(ctx, tags.Everything) {
		return nil
	}
	return t.index.InvalidateAll(ctx)
}

// renewGenerations invalidates tags by giving them new generations. c is the cache of the generations.
func (c *typedCache) renewGenerations(ctx context.Context, tagNames []string) error {
	if len(tagNames) == 0 {
		return nil
	}
	if send.Expired(ctx) { // a cancelled write may still commit, and the node repeats a deletion for that
		return c.DeleteMany(ctx, tagNames)
	}
	generations := make(map[string]erased.Value, len(tagNames))
	for _, name := range tagNames {
		generations[name] = erased.Of(new(tags.NewGeneration()))
	}
	names, values := split(generations)
	result := c.writes.ApplySetMany(ctx, names, values, 0)
	err := c.writes.BatchError("set", names, result)
	// If the write has failed with ErrPending, the node normally deletes the generations' keys later, which also
	// invalidates the tags. Do not rely on that after ctx has ended, when only the bus message may be pending, or
	// after a broken connection.
	deletesLater := errors.Is(err, ErrPending) && ctx.Err() == nil && !send.ConnectionBroke(err)
	if err == nil || errors.Is(err, ErrClosed) || deletesLater {
		return err
	}
	// Delete the generations that were not written, which invalidates their tags too. Unlike a write, a deletion
	// works in a full Redis, and stays pending after ctx has ended.
	var unwritten []string
	for i, name := range names {
		if result.Rejection != nil || result.Failures[i] != nil {
			unwritten = append(unwritten, name)
		}
	}
	if len(unwritten) == len(names) {
		return c.DeleteMany(ctx, tagNames)
	}
	result = c.writes.ApplyDelete(ctx, unwritten)
	return c.writes.BatchError("delete", unwritten, result) // the error names even a single tag
}

func (t *typedTagged) Clear(ctx context.Context, options BulkOptions) (removed int64, err error) {
	if err := refuseScan(ctx, "Clear"); err != nil {
		return 0, err
	}
	switch err := t.index.InvalidateAll(ctx); {
	case t.index.Redis == nil || errors.Is(err, ErrClosed):
		return 0, err
	case err != nil:
		return 0, t.items.writes.CallerError("clear", write.Failed(node.Uncleared(ctx, err)))
	}
	return t.items.Clear(ctx, options)
}

func (t *typedTagged) DeleteMany(ctx context.Context, keys []string) error {
	return t.deleteAs(ctx, "delete", keys)
}

func (t *typedTagged) Invalidate(ctx context.Context, keys []string) error {
	return t.deleteAs(ctx, "invalidate", keys)
}

// deleteAs deletes items. operation is "delete" or "invalidate", for the text of the error.
func (t *typedTagged) deleteAs(ctx context.Context, operation string, keys []string) error {
	t.items.member.noteWrite(keys...)
	t.items.checkScope(ctx)
	if t.deferItems(ctx, keys) {
		return nil
	}
	result := t.delete(ctx, keys)
	return t.items.writes.DeletionError(operation, keys, result)
}

func (t *typedTagged) delete(ctx context.Context, keys []string) write.Result {
	if len(keys) == 0 {
		return write.Result{}
	}
	if err := t.items.Reads.Lifetime.Err(); err != nil {
		return write.Rejected(err)
	}
	if t.index.Redis == nil {
		return write.Rejected(t.index.InvalidateItems(ctx, keys))
	}
	return t.index.Delete(ctx, keys, func(locations []string) write.Result {
		return t.items.writes.ApplyDelete(ctx, locations)
	})
}
