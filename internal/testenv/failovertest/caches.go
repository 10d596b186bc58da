package failovertest

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
)

// ttl outlasts every failover, so that no expiry removes an old value.
const ttl = 10 * time.Minute

// A cache is a Cache or a Tagged.
type cache interface {
	cachetest.Items[string]
	GetManyFunc(
		context.Context, []string, func(context.Context, []string) (map[string]string, error), ...nearcache.ReadOption,
	) (map[string]string, error)
	Update(context.Context, string, func(string, bool) (string, error), ...nearcache.WriteOption) (string, error)
	DeleteMany(context.Context, []string) error
	Close(context.Context) error
}

// A handle is one node's access to the items under a prefix.
type handle struct {
	cache
	client *nearcache.Client
	prefix string
	tags   *nearcache.Tagged[string] // nil for a Cache; the tag of an item is its key
}

// caches are the open handles of their owner.
type caches []handle

func (all *caches) open(
	client *nearcache.Client, prefix string, config nearcache.Config[string], tagged bool,
) (h handle, err error) {
	config.Name, config.Prefix, config.Codec, config.TTL = prefix, prefix, nearcache.String(), ttl
	h = handle{client: client, prefix: prefix}
	if tagged {
		h.tags, err = nearcache.NewTagged(client, config, func(key string) []string { return []string{key} })
		h.cache = h.tags
	} else {
		h.cache, err = nearcache.New(client, config)
	}
	if err == nil {
		*all = append(*all, h)
	}
	return h, err
}

// Close closes the caches, and leaves their clients open.
func (all *caches) Close(ctx context.Context) (err error) {
	for _, h := range *all {
		err = errors.Join(err, h.Close(ctx))
	}
	return err
}

// A write changes or invalidates one item.
type write func(ctx context.Context, h handle, key string) error

func deleteItem(ctx context.Context, h handle, key string) error { return h.Delete(ctx, key) }

func deleteBatch(ctx context.Context, h handle, key string) error {
	return h.DeleteMany(ctx, []string{key})
}

func invalidateItem(ctx context.Context, h handle, key string) error { return h.Invalidate(ctx, key) }

func invalidateKey(ctx context.Context, h handle, key string) error {
	return h.client.Invalidate(ctx, h.prefix+key)
}

func forgetKey(ctx context.Context, h handle, key string) error {
	return h.client.Forget(ctx, h.prefix+key)
}

func invalidateTag(ctx context.Context, h handle, key string) error {
	return h.tags.InvalidateTag(ctx, key)
}

func setTo(value string) write {
	return func(ctx context.Context, h handle, key string) error { return h.Set(ctx, key, value) }
}

func updateTo(value string) write {
	return func(ctx context.Context, h handle, key string) error {
		_, err := h.Update(ctx, key, func(string, bool) (string, error) { return value, nil })
		return err
	}
}

// keysUpTo returns n keys. In a cluster, a dozen reach each of a few shards.
func keysUpTo(n int) (keys []string) {
	for i := range n {
		keys = append(keys, strconv.Itoa(i))
	}
	return keys
}

// together calls do for all elements at once. One after the other, the calls could take longer on a busy machine than
// a node remembers its invalidations.
func together[T any](elements []T, do func(T) error) error {
	failures := make([]error, len(elements))
	var all sync.WaitGroup
	for i, element := range elements {
		all.Go(func() { failures[i] = do(element) })
	}
	all.Wait()
	return errors.Join(failures...)
}
