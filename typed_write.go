package nearcache

import (
	"context"
	"maps"
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/deferral"
	"github.com/go-nearcache/nearcache/internal/cache/write"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// newWriter makes the write path of a cache, which shares the codec and the TTLs of the read path.
func (m *member) newWriter(client *client, config erasedConfig, role tagRole) *write.Writer {
	n := client.node
	w := &write.Writer{
		Node:           n,
		Keys:           m.Keys,
		Codec:          m.Codec,
		Expiry:         m.Expiry,
		Redis:          n.Remote,
		Leases:         &n.Remote.Leases,
		Tombstones:     &n.Remote.Tombstones,
		Work:           &n.Work,
		DeferredKeys:   deferredKeys{client},
		Check:          m.checkWrite,
		Read:           m.ForUpdate,
		Watch:          m.Watch,
		Storing:        m.Storing,
		TraceParent:    n.Telemetry.TraceParent,
		Store:          config.Store,
		Remove:         config.Remove,
		Logger:         n.Logger,
		NoRedis:        n.NoRedis,
		SetInvalidates: role.generations,
		Pushes:         &n.Pushes,
		LoaderInfo:     &m.entry.LoaderInfo,
		Errors:         m.errors,
		WarnOnce:       m.WarnOnce,
		LoadPerCall:    config.LoadPerCall,
		SourceLag:      config.SourceLag,
		LoadTimeout:    config.LoadTimeout,
		LeaseTTL:       m.LeaseTTL(),
		RemoteTimeout:  client.options.RemoteTimeout,
	}
	// The inner caches of a Tagged get internal keys, so they skip the warning about a key that already has the prefix.
	// The Tagged calls noteWrite itself, with the keys that the user passed.
	if role.generations || role.items != nil {
		w.Check = m.Check
	}
	if config.Store != nil {
		w.Read = func(ctx context.Context, key string) (erased.Value, bool, l2.Reply, error) {
			changed := deferral.Holding(ctx).Has(w.DeferredKeys, m.Keys.Full(key))
			return m.ForStore(ctx, key, &w.Contexts, changed)
		}
	}
	if config.RequestScoped {
		w.Contexts.ScopeToCalls()
	}
	return w
}

func (c *typedCache) Set(ctx context.Context, key string, value erased.Value, o write.Options) error {
	return c.writes.Set(ctx, key, value, o)
}

func (c *typedCache) SetMany(ctx context.Context, items map[string]erased.Value, o write.Options) error {
	keys, values := split(items)
	return c.writes.SetMany(ctx, keys, values, o)
}

func split(items map[string]erased.Value) (keys []string, values []erased.Value) {
	keys = slices.AppendSeq(make([]string, 0, len(items)), maps.Keys(items))
	return keys, lists.Map(keys, func(key string) erased.Value { return items[key] })
}

func (c *typedCache) Update(ctx context.Context, key string, change write.Change, o write.Options) (erased.Value, error) {
	return c.writes.Update(ctx, key, change, o)
}

func (c *typedCache) Touch(ctx context.Context, key string, o write.Options) error {
	return c.writes.Touch(ctx, key, o)
}

func (c *typedCache) DeleteMany(ctx context.Context, keys []string) error {
	// Remove may commit by itself, and has its own warning. The inner caches of a Tagged defer nothing.
	if c.writes.Remove == nil && c.writes.Defer != nil {
		c.checkScope(ctx)
	}
	return c.writes.Delete(ctx, keys)
}

func (c *typedCache) Invalidate(ctx context.Context, keys []string) error {
	c.checkScope(ctx)
	return c.writes.Invalidate(ctx, keys)
}
