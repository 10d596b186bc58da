package nearcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/tags"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// A Tagged is a cache whose items have tags, such as their tenant. InvalidateTag invalidates all items of a tag on every node
// with one write, however many there are. Nothing is scanned. InvalidateAll does the same for the whole cache.
//
// The guarantees of a Cache apply to items and to tags. A read that begins more than Options.MaxStaleness after InvalidateTag
// returned gets nothing that was stored or loaded before. For a Fresh read that holds immediately. A load that was running is not served.
//
// Each tag has a generation: a random number that Redis holds under its own key. The Redis key of an item begins with the
// generations of its tags. InvalidateTag replaces the generation, so the tag's items are no longer found and later expire.
// L1 caches generations like any item. So a read costs one more hit per tag, plus one for the whole cache. Only this library can
// compute an item's Redis key, to write or delete it.
//
// Values, codecs and options are those of [Config], except Store, Remove, FailSafe and SourceLag. While Redis is unavailable the
// loader answers, as for a Cache.
//
// Without Redis (Options.Bus), each node keeps its own generations in L1, for each tag and each item. Invalidations, writes and
// deletions go over the bus, and the guarantee is that of Options.Bus or RequireBus.
//
// All methods may be called from any goroutine.
type Tagged[V any] struct {
	items       *Cache[V] // by location
	generations generationCache
	index       *tags.Index
}

// generationCache is a Cache[tags.Generation]. Naming that type in Tagged would make every package that uses a Tagged
// compile the whole cache once more.
type generationCache interface {
	Close(ctx context.Context) error
	close(ctx context.Context, prefixes ...string) error
}

// A tagRole is the part that a cache plays in a Tagged. Other caches have the zero value.
type tagRole struct {
	generations bool
	items       taggedCache
	registry    readthrough.Registry
}

// taggedCache is a Tagged for the methods of Client, which name an item by prefix and key.
type taggedCache interface {
	Explain(ctx context.Context, key string) Explanation
	InvalidateAll(ctx context.Context) error
	prefix() string
	itemOf(full string) (key string, ok bool)
	current(ctx context.Context, locations []string) []string
	deleteEach(ctx context.Context, keys []string) []error
	erase(ctx context.Context, keys []string) error
}

// NewTagged makes a cache whose items have tags. The function tags returns an item's tags from its key alone: up to 64 nonempty
// strings, which follow the rules for keys. It is called on every read and write, must be deterministic, and must not block. A later release may
// return other tags: writes and deletions still reach the nodes of both releases. The errors are those of [New].
//
// The Redis key of the item "42" begins with config.Prefix + "item:". That of the tag "tenant:7" is config.Prefix + "tag:tenant:7".
// Statistics and telemetry show the generations as a cache named config.Name + " tags".
func NewTagged[V any](client *Client, config Config[V], tags func(key string) []string) (*Tagged[V], error) {
	switch {
	case client == nil:
		return nil, errs.NilClient(config.Name)
	case tags == nil:
		return nil, fmt.Errorf("nearcache: cache %q: the tags function is nil: it must return the tags of a key; use New for a cache without tags", config.Name)
	case config.Prefix == "":
		return nil, config.validate(client.options)
	case config.FailSafe.MaxAge != 0:
		return nil, errs.Config(config.Name, "FailSafe", config.FailSafe, "is not supported with tags: their invalidations are unknown while Redis is unavailable")
	case config.SourceLag != 0:
		return nil, errs.Config(config.Name, "SourceLag", config.SourceLag, "is not supported with tags: the loader must see every change that was committed before a tag is invalidated")
	case config.Store != nil || config.Remove != nil:
		return nil, errs.Config(config.Name, "Store or Remove", "set", "is not supported with tags: change the source, and then call Delete")
	}
	return openTagged(client, config, tags)
}

const itemsPrefix = "item:"

func openTagged[V any](client *Client, config Config[V], tagsOf func(key string) []string) (*Tagged[V], error) {
	n := client.node
	index := &tags.Index{
		Tags: tagsOf, Node: n,
		Items:    keycodec.Space{Cache: config.Name, Prefix: config.Prefix + itemsPrefix},
		TagKeys:  keycodec.Space{Cache: config.Name + " tags", Prefix: config.Prefix + "tag:"},
		LeaseTTL: config.withDefaults().LoadTimeout + client.options.RemoteTimeout,
	}
	t := &Tagged[V]{items: new(Cache[V]), index: index}
	index.HasLoader = func() bool { return t.items.member.entry.Supply.HasLoader() }
	role := tagRole{items: t}
	if !n.NoRedis {
		index.Redis, index.Inputs, index.Unpushed, role.registry = n.Remote, &n.Inputs, !n.Servers.Capabilities().SeesOtherWriters, index
	} else if !n.Unbounded {
		index.Watermark = n.Servers.All()[0].Shard.AsOf
	}
	var err error
	if t.generations, err = openGenerations(client, index); err != nil {
		return nil, err
	}
	config.Prefix = index.Items.Prefix
	if err := openCache(t.items, client, config, role); err != nil {
		return nil, errors.Join(err, t.generations.Close(context.Background())) // frees the name for a corrected call
	}
	return t, nil
}

// openGenerations makes the cache of generations, and connects the index to it.
func openGenerations(client *Client, index *tags.Index) (generationCache, error) {
	c := new(Cache[tags.Generation])
	config := Config[tags.Generation]{
		Name: index.TagKeys.Cache, Prefix: index.TagKeys.Prefix, TTL: tags.GenerationTTL,
		Codec: Codec[tags.Generation]{Encode: tags.Generation.Encode, Decode: tags.Decode},
	}
	index.Renew = func(ctx context.Context, tagNames []string) error {
		generations := make(map[string]tags.Generation, len(tagNames))
		for _, name := range tagNames {
			generations[name] = tags.NewGeneration()
		}
		err := c.SetMany(ctx, generations)
		if err == nil || errors.Is(err, ErrClosed) || errors.Is(err, ErrPending) && ctx.Err() == nil && !send.ConnectionBroke(err) {
			return err // after ctx has ended, ErrPending may cover only the announcement on a bus
		}
		return c.DeleteMany(ctx, tagNames) // a deletion also works in a full Redis, and is pending after ctx has ended
	}
	if client.node.NoRedis {
		index.Renew, config.Load = c.DeleteMany, index.LoadLocal
	}
	err := openCache(c, client, config, tagRole{generations: true})
	index.Generations = c.reads
	return c, err
}

// Name returns Config.Name.
func (t *Tagged[V]) Name() string { return t.items.Name() }

// Close is [Cache.Close].
func (t *Tagged[V]) Close(ctx context.Context) error {
	return errors.Join(t.items.close(ctx, t.prefix()), t.generations.close(ctx)) // one attempt covers items and tags
}

// InvalidateTag invalidates every item that has one of the tags, in Redis and on all nodes. After it returns nil, reads on this
// node load again. So do reads on other nodes that begin more than their bound later. What [Cache.Invalidate] says about ctx and
// errors applies. It is safe to call again.
func (t *Tagged[V]) InvalidateTag(ctx context.Context, tags ...string) error {
	return t.index.InvalidateTags(ctx, tags)
}

// InvalidateAll is InvalidateTag for a tag that every item of the cache has.
func (t *Tagged[V]) InvalidateAll(ctx context.Context) error { return t.index.InvalidateAll(ctx) }

// Clear is InvalidateAll, and then frees memory in Redis by removing the unreachable items, as [Cache.Clear] does.
func (t *Tagged[V]) Clear(ctx context.Context, options BulkOptions) (removed int64, err error) {
	if err := t.InvalidateAll(ctx); err != nil || t.index.Redis == nil {
		return 0, err
	}
	return t.items.Clear(ctx, options)
}

// pinBypass makes the cache's BypassRedis last for a whole read. A read that has not delivered its item's pending deletion must not
// go to Redis when the bypass ends.
func (t *Tagged[V]) pinBypass(options []ReadOption) []ReadOption {
	if t.items.reads.Flags()&readthrough.BypassRedis != 0 {
		return append(slices.Clip(options), BypassRedis)
	}
	return options
}

func (t *Tagged[V]) reader(options []ReadOption, hasLoader bool) tags.Reader {
	return tags.Reader{Options: readOptions(options), Loads: hasLoader || t.items.reads.Loads()}
}

// Get is [Cache.Get].
func (t *Tagged[V]) Get(ctx context.Context, key string, options ...ReadOption) (value V, err error) {
	options = t.pinBypass(options)
	location, err := t.index.Locate(ctx, key, t.reader(options, false))
	if err != nil {
		return value, err
	}
	return t.items.Get(ctx, location, options...)
}

// GetFunc is [Cache.GetFunc].
func (t *Tagged[V]) GetFunc(ctx context.Context, key string, load func(ctx context.Context, key string) (V, error), options ...ReadOption) (value V, err error) {
	if load != nil { // also if the tags cannot be read
		t.items.member.entry.Supply.NoteGetFunc()
	}
	options = t.pinBypass(options)
	location, err := t.index.Locate(ctx, key, t.reader(options, load != nil))
	if err != nil {
		return value, err
	}
	return t.items.GetFunc(ctx, location, load, options...)
}

// GetItem is [Cache.GetItem].
func (t *Tagged[V]) GetItem(ctx context.Context, key string, options ...ReadOption) (Item[V], error) {
	options = t.pinBypass(options)
	location, tag, err := t.index.LocateItem(ctx, key, t.reader(options, false))
	if err != nil {
		return Item[V]{}, err
	}
	item, err := t.items.GetItem(ctx, location, options...)
	tagIsStaler := tag.Reason != nil && tag.Age >= item.Age
	if tagIsStaler && errs.Failure(err) == nil {
		item.Stale, item.Age, item.Reason = true, tag.Age, tag.Reason
	}
	return item, err
}

// GetMany is [Cache.GetMany].
func (t *Tagged[V]) GetMany(ctx context.Context, keys []string, options ...ReadOption) (map[string]V, error) {
	reader := t.reader(t.pinBypass(options), false)
	locations, unlocated := t.index.LocateMany(ctx, keys, reader)
	var failed keyErrors
	located := locations[:0]
	for i, err := range unlocated {
		if failed.add(keys[i], err); err == nil {
			located = append(located, locations[i])
		}
	}
	found, failures, _ := t.items.reads.GetMany(ctx, located, reader.Options)
	for _, failure := range failures {
		failed.add(tags.KeyOf(failure.Key), failure.Err)
	}
	items := make(map[string]V, len(found))
	for location, value := range found {
		items[tags.KeyOf(location)] = value
	}
	return items, failed.orNil()
}

// Warm is [Cache.Warm]. It stops at a key whose tags cannot be read.
func (t *Tagged[V]) Warm(ctx context.Context, keys iter.Seq[string], options BulkOptions) error {
	var failed error
	err := t.items.Warm(ctx, func(yield func(string) bool) {
		for batch := range lists.Batches(keys, readthrough.MaxBatch) {
			locations, failures := t.index.LocateMany(ctx, batch, tags.Reader{Options: readthrough.Options{Flags: readthrough.Warming}})
			for i, location := range locations {
				if failed = failures[i]; failed != nil || !yield(location) {
					return
				}
			}
		}
	}, options)
	return errs.Join(err, failed)
}

// Explain is [Cache.Explain], with the item's tags.
func (t *Tagged[V]) Explain(ctx context.Context, key string) Explanation {
	location, err := t.index.Locate(ctx, key, tags.Reader{Options: readthrough.Options{Flags: readthrough.NoStore}})
	if err != nil {
		return Explanation{Key: key, Remote: RemoteExplanation{Err: err}}
	}
	e := t.items.Explain(ctx, location)
	e.Tags = t.index.Tags(key)
	return e
}

// Events is [Cache.Events]. Invalidating a tag causes no event: the next read of its items is a miss.
func (t *Tagged[V]) Events(ctx context.Context, buffer int) <-chan Event {
	return t.items.Events(ctx, buffer)
}

// SetBypass is [Cache.SetBypass] for the items. It does not affect how tags are read.
func (t *Tagged[V]) SetBypass(b Bypass) { t.items.SetBypass(b) }

// Bypass is [Cache.Bypass].
func (t *Tagged[V]) Bypass() Bypass { return t.items.Bypass() }

// Set is [Cache.Set].
func (t *Tagged[V]) Set(ctx context.Context, key string, value V, options ...WriteOption) error {
	failures, err := t.set(ctx, []string{key}, []V{value}, options, func(locations []string, values []V, ttl time.Duration) ([]error, error) {
		return t.items.writes.Set(ctx, locations[0], values[0], ttl)
	})
	return writeFailure(t.Name(), "set", err, failureOfOne(failures))
}

// SetMany is [Cache.SetMany].
func (t *Tagged[V]) SetMany(ctx context.Context, items map[string]V, options ...WriteOption) error {
	if len(items) == 0 {
		return nil
	}
	keys, values := split(items)
	failures, err := t.set(ctx, keys, values, options, func(locations []string, values []V, ttl time.Duration) ([]error, error) {
		return t.items.writes.SetMany(ctx, locations, values, ttl)
	})
	return writeFailure(t.Name(), "set", err, eachKeyError(keys, failures))
}

func (t *Tagged[V]) set(ctx context.Context, keys []string, values []V, options []WriteOption, put func([]string, []V, time.Duration) ([]error, error)) ([]error, error) {
	ttl, err := t.beforeWrite(options)
	if err != nil {
		return nil, err
	}
	if t.index.Redis == nil {
		for i, key := range keys {
			if _, err := t.items.writes.Encode(tags.Generation{}.Locate(key), values[i], ttl); err != nil {
				return nil, err
			}
		}
		return nil, t.index.InvalidateItems(ctx, keys)
	}
	ttls := make([]time.Duration, len(keys))
	for i, key := range keys {
		ttls[i] = t.maxTTL(tags.Generation{}.Locate(key), values[i], ttl)
	}
	return t.index.Write(ctx, tags.Set, keys, ttls, func(locations []string, indexes []int) ([]error, error) {
		return put(locations, lists.Pick(values, indexes), ttl)
	})
}

// beforeWrite returns the TTL override of the options, or why nothing can be written.
func (t *Tagged[V]) beforeWrite(options []WriteOption) (time.Duration, error) {
	ttl, err := ttlOverride(t.Name(), options)
	return ttl, cmp.Or(err, t.items.reads.Scope.Err())
}

func (t *Tagged[V]) maxTTL(location string, value V, override time.Duration) time.Duration {
	entry, _ := t.items.reads.Expiry.Of(location, value) // the write reports the error
	return t.items.reads.Expiry.MaxRemote(entry, override)
}

// Update is [Cache.Update].
func (t *Tagged[V]) Update(ctx context.Context, key string, change func(current V, exists bool) (V, error), options ...WriteOption) (value V, err error) {
	ttl, err := t.beforeWrite(options)
	if err != nil {
		return value, err
	}
	if t.index.Redis == nil {
		return t.items.Update(ctx, key, change) // for its error
	}
	registered := t.items.reads.Expiry.MaxRemote(expiry.Entry{}, ttl)
	failures, err := t.index.Write(ctx, tags.Update, []string{key}, []time.Duration{registered}, func(locations []string, _ []int) (failures []error, err error) {
		value, failures, err = t.items.writes.Update(ctx, locations[0], func(current V, exists bool) (V, error) {
			next, err := change(current, exists)
			if err != nil {
				return next, err
			}
			if longer := t.maxTTL(locations[0], next, ttl); longer > registered {
				err = t.index.Register(ctx, locations, []time.Duration{longer})
			}
			return next, err
		}, ttl)
		return failures, err
	})
	return value, writeFailure(t.Name(), "update", err, failureOfOne(failures))
}

// Touch is [Cache.Touch].
func (t *Tagged[V]) Touch(ctx context.Context, key string, options ...WriteOption) error {
	ttl, err := t.beforeWrite(options)
	if err != nil {
		return err
	}
	if t.index.Redis == nil {
		return t.items.Touch(ctx, key) // for its error
	}
	ttls := []time.Duration{t.items.reads.Expiry.MaxRemote(expiry.Entry{}, ttl)}
	failures, err := t.index.Write(ctx, tags.Touch, []string{key}, ttls, func(locations []string, _ []int) ([]error, error) {
		return t.items.writes.Touch(ctx, locations[0], ttl)
	})
	return writeFailure(t.Name(), "touch", err, failureOfOne(failures))
}

// Delete is [Cache.Delete].
func (t *Tagged[V]) Delete(ctx context.Context, key string) error {
	return t.DeleteMany(ctx, []string{key})
}

// DeleteMany is [Cache.DeleteMany].
func (t *Tagged[V]) DeleteMany(ctx context.Context, keys []string) error {
	failures, err := t.delete(ctx, keys)
	return writeFailure(t.Name(), "delete", err, failureOfKeys(keys, failures))
}

// Invalidate is [Cache.Invalidate].
func (t *Tagged[V]) Invalidate(ctx context.Context, keys ...string) error {
	failures, err := t.delete(ctx, keys)
	return writeFailure(t.Name(), "invalidate", err, failureOfKeys(keys, failures))
}

func (t *Tagged[V]) delete(ctx context.Context, keys []string) ([]error, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	if err := t.items.reads.Scope.Err(); err != nil {
		return nil, err
	}
	if t.index.Redis == nil {
		return nil, t.index.InvalidateItems(ctx, keys)
	}
	return t.index.Write(ctx, tags.Delete, keys, nil, func(locations []string, _ []int) ([]error, error) {
		return t.items.writes.Delete(ctx, locations, false)
	})
}

// deleteEach returns one result per key. An invalid key does not hold up the others.
func (t *Tagged[V]) deleteEach(ctx context.Context, keys []string) []error {
	failures := t.index.DeleteInvalid(ctx, keys)
	var valid []int
	for i, err := range failures {
		if err == nil {
			valid = append(valid, i)
		}
	}
	results, err := t.delete(ctx, lists.Pick(keys, valid))
	for n, i := range valid {
		if failures[i] = err; err == nil && results != nil {
			failures[i] = results[n]
		}
	}
	return failures
}

// erase deletes items under every generation of their tags.
func (t *Tagged[V]) erase(ctx context.Context, keys []string) error {
	prefix, erased := t.index.Items.Prefix, lists.Set(keys)
	err := t.items.reads.Node.Remote.Scanner.UnlinkUnder(ctx, prefix, func(full string) bool {
		location := strings.TrimPrefix(full, prefix)
		return len(location) > tags.LocationBytes && erased[tags.KeyOf(location)]
	})
	if err != nil {
		return fmt.Errorf("nearcache: cache %q: Redis may still hold items of tags that were invalidated, so call it again: %w", t.Name(), err)
	}
	return nil
}

// prefix returns Config.Prefix.
func (t *Tagged[V]) prefix() string { return strings.TrimSuffix(t.index.Items.Prefix, itemsPrefix) }

func (t *Tagged[V]) itemOf(full string) (key string, ok bool) {
	return strings.CutPrefix(full, t.prefix())
}

func (t *Tagged[V]) current(ctx context.Context, locations []string) []string {
	return t.index.Current(ctx, locations)
}

// taggedCaches returns the client's open Tagged caches.
func (c *Client) taggedCaches() (all []taggedCache) {
	for _, entry := range c.node.Caches.All() {
		if typed, ok := entry.Member.(explainer); ok && typed.asTagged() != nil {
			all = append(all, typed.asTagged())
		}
	}
	return all
}

func (m *member[V]) asTagged() taggedCache {
	if m.Flags()&readthrough.Closed != 0 {
		return nil
	}
	return m.tagged
}
