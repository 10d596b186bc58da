package nearcache

import (
	"context"
	"errors"
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/deferral"
	"github.com/go-nearcache/nearcache/internal/cache/tags"
	"github.com/go-nearcache/nearcache/internal/cache/write"
)

// deferTags is deferItems for valid tags, or for tags.Everything.
func (t *typedTagged) deferTags(ctx context.Context, names ...string) bool {
	return t.items.Reads.Lifetime.Err() == nil && deferral.Record(ctx, deferredTags{t}, names...)
}

// deferItems records the deletion of items, and reports whether ctx has an open scope. It records nothing if the call
// must fail.
func (t *typedTagged) deferItems(ctx context.Context, keys []string) bool {
	if deferral.Of(ctx) == nil || t.items.Reads.Lifetime.Err() != nil || t.index.CheckItems(keys) != nil {
		return false
	}
	return deferral.Record(ctx, deferredItems{t}, keys...)
}

// isChanged is the changeCheck of a Tagged.
func (t *typedTagged) isChanged(scope *deferral.Scope, key string) bool {
	if scope == nil || t.index.Items.Check(key) != nil {
		return false
	}
	hasTag := func(tag string) bool { return scope.Has(deferredTags{t}, tag) }
	return scope.Has(deferredItems{t}, key) || hasTag(tags.Everything) || slices.ContainsFunc(t.index.Tags(key), hasTag)
}

// deferredTags is the deferral.Target for the tags of a Tagged, including tags.Everything.
type deferredTags struct{ cache *typedTagged }

func (d deferredTags) AppendSlots(slots []deferral.Slot, tag string) []deferral.Slot {
	hash := d.cache.generations.Reads.View.Key(tags.DeferredName(tag))
	return append(slots, deferral.SlotOfKey(hash))
}

// MaySendTwice reports false, because the tags of a batch are sent in no order.
func (deferredTags) MaySendTwice(string) bool { return false }

func (d deferredTags) Deliver(ctx context.Context, names []string, repeat bool) error {
	index, client := d.cache.index, d.cache.items.client
	return client.deliverDeferred(func() error {
		if repeat {
			client.node.Remote.ScheduleSecondDeletion(index.RepeatKeysOfTags(names), 0)
		}
		if slices.Contains(names, tags.Everything) {
			return index.InvalidateAll(ctx)
		}
		return index.InvalidateTags(ctx, names)
	})
}

// deferredItems is the deferral.Target for the items of a Tagged, under the keys that Get takes.
type deferredItems struct{ cache *typedTagged }

func (deferredItems) AppendSlots(slots []deferral.Slot, key string) []deferral.Slot {
	return append(slots, deferral.SlotOfName(key))
}

func (d deferredItems) MaySendTwice(string) bool { return d.cache.items.writes.LoaderInfo.Reloads }

func (d deferredItems) Deliver(ctx context.Context, keys []string, repeat bool) error {
	t, client := d.cache, d.cache.items.client
	return client.deliverDeferred(func() error {
		failures := t.deleteEach(ctx, keys)
		for i, key := range keys {
			// Client.Invalidate records keys without a look at their tags.
			isValid := !errors.Is(failures[i], ErrInvalidKey)
			if repeat && isValid {
				client.node.Remote.ScheduleSecondDeletion([]string{t.index.RepeatKeyOfItem(key)}, 0)
			}
		}
		return write.JoinFailures(errorsOf(nil), keys, failures)
	})
}
