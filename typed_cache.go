package nearcache

import (
	"context"
	"log/slog"
	"unsafe"

	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/tags"
	"github.com/go-nearcache/nearcache/internal/cache/valuecodec"
	"github.com/go-nearcache/nearcache/internal/cache/write"
	"github.com/go-nearcache/nearcache/internal/errs"
)

// typedCache implements typedCore for a Cache.
type typedCache struct {
	Reads  *readthrough.Pipeline
	writes *write.Writer
	member *member
	client *client
}

// emptyCacheBytes is the memory of a cache's own structs, which counts towards Options.MaxBytes. The cache's handles on
// the shared L1 (localcache.View) are counted separately. TestManyCachesAreSmall measures it.
const emptyCacheBytes = 1500 +
	int64(unsafe.Sizeof(readthrough.Pipeline{})+unsafe.Sizeof(member{})+unsafe.Sizeof(write.Writer{}))

// open validates the config, assembles the cache and registers it with the client.
func (c *typedCache) open(client *client, config erasedConfig, role tagRole) error {
	if client == nil {
		return errs.NilClient(config.Name)
	}
	config = config.withDefaults()
	if err := validateConfig(config, client.options); err != nil {
		return err
	}
	if client.options.Testing.ImitateRedis { // refreshes need Redis, so items just expire instead
		config.RefreshAhead, config.StaleWhileRevalidate = 0, 0
	}
	if config.isJSON && client.options.encodes() {
		if err := valuecodec.CheckJSON(config.valueType); err != nil {
			return errs.Config(config.Name, "Codec", "not set",
				"is required for types that JSON cannot decode: "+err.Error())
		}
	}
	n := client.node
	if n.Closed() {
		return ErrClosed
	}
	// Without a loader, L1 caches not-found results for keys that Redis does not hold. While a cluster slot migrates,
	// such a result can become stale without an invalidation, so the heartbeats must watch for migrations.
	if config.NegativeTTL > 0 && !config.loads() {
		n.Servers.KeepMissingKeys()
	}
	keys := keycodec.Space{Cache: config.Name, Prefix: config.Prefix}
	if role.items != nil {
		keys.Hidden = tags.LocationBytes
	}
	m := &member{entry: node.Cache{Name: config.Name, Prefix: config.Prefix}, tagged: role.items}
	m.errors = errorsOf(config.NotFound)
	m.entry.LoaderInfo.Configured = config.loads() || role.generations
	m.entry.LoaderInfo.Reloads = config.loads() || role.itemsLoad
	m.entry.Member = m
	m.entry.Typed = m
	err := n.Caches.Register(&m.entry, func() {
		n.Local.Reserve(emptyCacheBytes)
		m.Pipeline = newPipeline(client, config, keys, m)
		m.attach(client, config, role)
		*c = typedCache{Reads: m.Pipeline, writes: m.newWriter(client, config, role), member: m, client: client}
		if !role.generations && role.items == nil { // a Tagged records the user's keys and tags instead
			c.writes.Defer = c.deferKeys
			c.writes.IsChanged = c.isChanged
		} else if role.items != nil {
			c.writes.IsChanged = role.items.isChanged
		}
	})
	if err != nil {
		return err
	}
	m.Codec.WarnOfType()
	if m.entry.LoaderInfo.Reloads {
		m.Codec.WarnOfOneof()
	}
	if !role.generations && !n.NoRedis {
		n.WarnOfAllKeys(config.Prefix, slog.String("cache", config.Name))
	}
	if !role.generations {
		n.WarnOfPattern(m.feed.itemPrefix, slog.String("cache", config.Name))
	}
	return nil
}

// newPipeline makes the read path of a cache.
func newPipeline(client *client, config erasedConfig, keys keycodec.Space, m *member) *readthrough.Pipeline {
	n := client.node
	return readthrough.New(readthrough.Config{
		Node:               n,
		Lifetime:           n.NewLifetime(config.Name),
		Keys:               keys,
		Describe:           describeFailure,
		Errors:             m.errors,
		Values:             config.values,
		Codec:              codecOf(config, keys, client.options),
		Expiry:             expiryOf(config, m),
		Load:               config.loader,
		LoadMany:           config.batchLoader,
		LoadPerCall:        config.LoadPerCall,
		LoadTimeout:        config.LoadTimeout,
		SoftTimeout:        config.FailSafe.SoftTimeout,
		SourceLag:          config.SourceLag,
		MaxConcurrentLoads: config.MaxConcurrentLoads,
		MaxOrphanedLoads:   config.MaxOrphanedLoads,
		TraceKeys:          client.options.TraceKeys,
		NoMarkers:          config.NoMarkers && !n.NoRedis,
	})
}

func (c *typedCache) Name() string { return c.Reads.Keys.Cache }

func (c *typedCache) Bypass() Bypass { return Bypass(c.member.Bypass()) }

func (c *typedCache) SetBypass(b Bypass) { c.member.SetBypass(uint8(b)) }

func (c *typedCache) Close(ctx context.Context) error { return c.shutDown(ctx, c.Reads.Keys.Prefix) }

// shutDown implements Close. It tries once to deliver the pending invalidations under the prefixes.
func (c *typedCache) shutDown(ctx context.Context, prefixes ...string) error {
	m := c.member
	m.Set(readthrough.Closed, true)
	m.Node.Inputs.Bypass(m.Keys.Prefix)
	return m.Lifetime.Close(ctx, func() {
		m.Shutdown()
		m.Node.Caches.Unregister(&m.entry)
		m.Node.Local.Reserve(-emptyCacheBytes)
		m.Close()
		m.lastGood.Close()
	}, prefixes...)
}
