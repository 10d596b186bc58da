package nearcache

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"strings"
	"sync/atomic"
	"unsafe"

	"github.com/go-nearcache/nearcache/internal/cache/audit"
	"github.com/go-nearcache/nearcache/internal/cache/failsafe"
	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/refresh"
	"github.com/go-nearcache/nearcache/internal/cache/tags"
	"github.com/go-nearcache/nearcache/internal/cache/valuecodec"
	"github.com/go-nearcache/nearcache/internal/cache/write"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/heapsize"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Cache is a typed read-through cache for the items under one prefix. Make it with [New]. All methods may be called from any goroutine.
//
// All readers of a node share the value that Get returns. Treat what it points to as read-only, or set Config.Clone.
type Cache[V any] struct {
	core  cacheCore
	clone *func(V) V // nil without Config.Clone; a pointer, because a Cache must stay comparable
}

// cacheCore is a Cache or a Tagged without its value type.
//
// It keeps the builds of users short. Go compiles the methods of Cache again for each V, in each package that uses
// it, so those methods only convert values. Go also compiles every generic type that it can reach from a Cache through
// fields and method signatures, even unexported ones: ristretto, sync.Map and so on. An interface ends that search,
// as long as its methods name only plain types. Package test/codesize checks both.
type cacheCore interface {
	name() string
	close(ctx context.Context) error

	// get returns the record of a hit, or else a value or an error.
	get(ctx context.Context, key string, o readthrough.Options) (*readthrough.Record, erased.Value, error)
	getItem(ctx context.Context, key string, load readthrough.Loader, o readthrough.Options) readthrough.Result
	getMany(ctx context.Context, keys []string, o readthrough.Options, yield readthrough.Yield) error
	warm(ctx context.Context, keys iter.Seq[string], options BulkOptions) error

	set(ctx context.Context, key string, value erased.Value, options []WriteOption) error
	setMany(ctx context.Context, items map[string]erased.Value, options []WriteOption) error
	update(ctx context.Context, key string, change write.Change, options []WriteOption) (erased.Value, error)
	touch(ctx context.Context, key string, options []WriteOption) error

	deleteMany(ctx context.Context, keys []string) error
	invalidate(ctx context.Context, keys []string) error
	clear(ctx context.Context, options BulkOptions) (removed int64, err error)

	explain(ctx context.Context, key string) Explanation
	events(ctx context.Context, buffer int) <-chan Event
	bypass() Bypass
	setBypass(b Bypass)
}

// cache implements cacheCore for a Cache.
type cache struct {
	reads  *readthrough.Pipeline
	writes *write.Writer
	member *member
}

// New makes a cache on a client. If the config is invalid, the error names the field, the value and the rule. New also fails if
// another cache of the client has the same name or prefix.
func New[V any](client *Client, config Config[V]) (*Cache[V], error) {
	core, err := openCache(client, erase(config))
	if err != nil {
		return nil, err
	}
	return &Cache[V]{core: core, clone: cloneOf(config.Clone)}, nil
}

//go:noinline
func openCache(client *Client, config erasedConfig) (cacheCore, error) { // inlining would show the user's compiler a cache
	c := new(cache)
	return c, c.open(clientOf(client), config, tagRole{})
}

// Name returns Config.Name.
func (c *Cache[V]) Name() string { return c.core.name() }

func (c *cache) name() string { return c.reads.Keys.Cache }

// Close ends this cache and frees its name and prefix, for example after a tenant has left. Its items stay in Redis.
// [Client.Close] closes all caches, so they need not be closed first.
//
// New calls fail with an error that matches ErrClosed. Running loads may finish until ctx ends, and are then cancelled, in which
// case the error wraps that of ctx. The channels of Events are closed. Removing the cache's entries scans all of L1.
// A second call waits for the first.
//
// The cache's pending invalidations get one attempt, even if ctx has ended, for at most Options.RemoteTimeout.
// The client goes on delivering those that are left.
func (c *Cache[V]) Close(ctx context.Context) error { return c.core.close(ctx) }

func (c *cache) close(ctx context.Context) error { return c.shutDown(ctx, c.reads.Keys.Prefix) }

// shutDown is Close with an attempt for the pending invalidations under the prefixes.
func (c *cache) shutDown(ctx context.Context, prefixes ...string) error {
	m := c.member
	m.Set(readthrough.Closed, true)
	m.Node.Inputs.Bypass(m.Keys.Prefix)
	return m.Scope.Close(ctx, func() {
		m.Shutdown()
		m.Node.Caches.Unregister(&m.entry)
		m.Node.Local.Reserve(-emptyCacheBytes)
		m.Close()
		m.lastGood.Close()
	}, prefixes...)
}

// emptyCacheBytes is what a cache takes from the budget of L1 besides its views. TestManyCachesAreSmall measures it.
const emptyCacheBytes = 1500 +
	int64(unsafe.Sizeof(readthrough.Pipeline{})+unsafe.Sizeof(member{})+unsafe.Sizeof(write.Writer{}))

// open validates the config, assembles the cache and registers it with the client.
func (c *cache) open(client *client, config erasedConfig, role tagRole) error {
	if client == nil {
		return errs.NilClient(config.Name)
	}
	config = config.withDefaults()
	if err := validateConfig(config, client.options); err != nil {
		return err
	}
	if client.options.Testing.ImitateRedis { // a refresh needs Redis, so the item expires and loads again
		config.RefreshAhead, config.StaleWhileRevalidate = 0, 0
	}
	if config.isJSON && client.options.encodes() {
		if err := valuecodec.CheckJSON(config.valueType); err != nil {
			return errs.Config(config.Name, "Codec", "not set", "is required for types that JSON cannot decode: "+err.Error())
		}
	}
	n := client.node
	if n.Closed() {
		return ErrClosed
	}
	if config.NegativeTTL > 0 && !config.loads() { // a loader's absence is a marker in the key
		n.Servers.KeepMissingKeys()
	}
	keys := keycodec.Space{Cache: config.Name, Prefix: config.Prefix}
	if role.items != nil {
		keys.Hidden = tags.LocationBytes
	}
	m := &member{entry: node.Cache{Name: config.Name, Prefix: config.Prefix}, tagged: role.items}
	m.absence = absenceOf(config.NotFound)
	m.entry.LoaderInfo.Configured = config.loads() || role.generations
	m.entry.Member, m.entry.Typed = m, m
	err := n.Caches.Register(&m.entry, func() {
		n.Local.Reserve(emptyCacheBytes)
		m.Pipeline = readthrough.New(readthrough.Config{
			Node: n, Scope: n.NewScope(config.Name), Keys: keys, Describe: describeFailure, Errors: m.absence,
			Values: config.values, Codec: codecOf(config, keys, client.options), Expiry: config.expiry(keys),
			Load: config.loader, LoadMany: config.safeLoadMany(),
			LoadTimeout: config.LoadTimeout, SoftTimeout: config.FailSafe.SoftTimeout, SourceLag: config.SourceLag,
			MaxConcurrentLoads: config.MaxConcurrentLoads, TraceKeys: client.options.TraceKeys,
			NoMarkers: config.NoMarkers && !n.NoRedis,
		})
		m.attach(client, config, role)
		check := m.checkWrite
		if role.generations || role.items != nil { // a Tagged notes the user's keys itself
			check = m.Check
		}
		read := m.ForUpdate
		if config.Store != nil {
			read = func(ctx context.Context, key string) (erased.Value, bool, l2.Reply, error) {
				return m.ForStore(ctx, key, &c.writes.Contexts)
			}
		}
		*c = cache{reads: m.Pipeline, member: m, writes: &write.Writer{
			Keys: keys, Codec: m.Codec, Expiry: m.Expiry, Redis: n.Remote, Leases: &n.Remote.Leases, Tombstones: &n.Remote.Tombstones, Node: n,
			Check: check, Read: read, Watch: m.Watch, Storing: m.Storing, TraceParent: n.Telemetry.TraceParent,
			Store: config.safeStore(), Remove: config.safeRemove(), Logger: n.Logger,
			NoRedis: n.NoRedis, Pushes: &n.Pushes, LoaderInfo: &m.entry.LoaderInfo,
			LeaseTTL: m.LeaseTTL(), RemoteTimeout: client.options.RemoteTimeout,
		}}
		if config.RequestScoped {
			c.writes.Contexts.ScopeToCalls()
		}
	})
	if err != nil {
		return err
	}
	m.Codec.WarnOfType()
	if !role.generations && !n.NoRedis {
		n.WarnOfAllKeys(config.Prefix, slog.String("cache", config.Name))
	}
	if !role.generations {
		n.WarnOfPattern(m.feed.itemPrefix, slog.String("cache", config.Name))
	}
	return nil
}

// A member connects a cache's optional features to its pipeline, and passes the node's invalidations to them.
// It implements node.Member and node.Typed.
type member struct {
	*readthrough.Pipeline
	entry   node.Cache
	tagged  *tagged // the Tagged whose items these are, or nil
	feed    feed
	absence *absence

	prefixWarned atomic.Bool // see noteKey
	loaderNoted  atomic.Bool // noteMiss need not say that the cache has no loader

	lastGood *failsafe.Store // nil without Config.FailSafe
	hot      *refresh.Hot    // nil without Config.RefreshInvalidated
	rereads  atomic.Uint64   // that hot has started
	refused  atomic.Uint64   // refreshes and rereads that a limit has prevented

	verified, shadowed audit.Counts
	shadows            bool
}

// attach creates the features that the config asks for.
func (m *member) attach(client *client, config erasedConfig, role tagRole) {
	m.feed.keys, m.feed.node, m.feed.switches = m.Keys, m.Node, &m.Switches
	m.feed.itemPrefix, m.feed.ofTags = m.Keys.Prefix, role.generations
	if role.items != nil {
		m.feed.itemPrefix = strings.TrimSuffix(m.Keys.Prefix, itemsPrefix)
		m.entry.ItemKey, m.entry.Translate = m.feed.itemKey, role.items.index.Translate
	}
	m.Events, m.Registry = &m.feed, role.registry
	if !role.generations {
		m.Missed = m.noteMiss
	}
	if config.RequestScoped {
		m.Contexts.ScopeToCalls()
	}
	if config.DetachedRefresh {
		advisor := &refresh.Advisor{Logger: m.Node.Logger, Cache: config.Name}
		m.Contexts.Detach(advisor.MissedByNested)
	}
	if config.SourceLag > 0 {
		m.entry.LagTTL = config.SourceLag + m.LeaseTTL()
	}
	if config.FailSafe.MaxAge > 0 {
		var keyTracking *failsafe.KeyTracking
		if m.Node.Servers.Capabilities().RegistersKeys {
			keyTracking = &failsafe.KeyTracking{Node: m.Node, Prefix: m.Keys.Prefix, Spawn: m.Scope.Go, Explain: m.Reject}
		}
		m.lastGood = failsafe.New(m.Node.Local, failsafe.Config{
			Cache: config.Name, MaxAge: config.FailSafe.MaxAge, RetryAfter: config.FailSafe.RetryAfter, SourceLag: config.SourceLag,
			KeyTracking: keyTracking, VariableBytes: heapsize.New(config.valueType).Variable(),
			DeletedSince: func(ctx context.Context, keys []string, since []localcache.Instant) []bool {
				return m.Node.Pushes.DeletedSince(ctx, m.Keys.Prefix, keys, since)
			},
		})
		m.FailSafe, m.entry.GoneTTL = m.lastGood, config.FailSafe.MaxAge+config.LocalTTL
	}
	if config.RefreshAhead > 0 {
		m.Origins = m.Node.Origins
	}
	if config.RefreshAhead > 0 || config.StaleWhileRevalidate > 0 {
		m.Refresher = &refresh.Ahead{
			Spawn: m.Scope.Go, Refresh: m.Refresh, Loads: true, Batches: config.LoadMany != nil, Refused: &m.refused,
			Advisor: refresh.Advisor{Logger: m.Node.Logger, Cache: config.Name}, Detached: config.DetachedRefresh,
		}
	} else if role.generations && !m.Node.NoRedis {
		m.Expiry.RefreshAhead, m.Extends = tags.GenerationRenewal, true
		if m.Node.Servers.Capabilities().RegistersKeys {
			m.Expiry.RefreshAhead = tags.RegisteredRenewal
		}
		m.Refresher = &refresh.Ahead{Spawn: m.Scope.Go, Refresh: m.Extend, Batches: true, Detached: true, Refused: &m.refused}
	}
	if client.verifier != nil {
		m.Samplers = append(m.Samplers, &audit.Verify{Verifier: client.verifier, Reads: m.Pipeline, Counts: &m.verified})
	}
	if m.shadows = config.Shadow.SampleRate > 0; m.shadows {
		m.Samplers = append(m.Samplers, audit.NewShadow(audit.Options(config.Shadow), m.Pipeline, &m.shadowed))
	}
	if config.RefreshInvalidated > 0 {
		m.hot = &refresh.Hot{
			Spawn: m.Scope.Go, Read: m.reread, Loads: m.Loads(), Batches: config.LoadMany != nil,
			PerSecond: config.RefreshInvalidated, Keys: client.hotKeys, Refused: &m.refused,
			Readers: reqctx.Readers{Keys: &m.Contexts}, Advisor: refresh.Advisor{Logger: m.Node.Logger, Cache: config.Name},
		}
		m.Samplers = append(m.Samplers, m.hot)
	}
	m.Set(readthrough.Sampled, len(m.Samplers) > 0 || m.Node.OnModified != nil)
}

// noteKey warns once of a key that already has the cache's prefix.
func (m *member) noteKey(key string) {
	m.Node.WarnOfDoubledPrefix(key, m.feed.itemPrefix, slog.String("cache", m.Keys.Cache), &m.prefixWarned)
}

// noteMiss looks for mistakes in a read that L1 does not answer.
//
// A forgotten loader looks like an absent row. A cache without one may also be meant, so that is no warning.
// The error cannot say it, because programs compare ErrNotFound with ==.
func (m *member) noteMiss(key string, err error) {
	m.noteKey(m.Keys.User(key))
	if m.entry.LoaderInfo.HasLoader() || m.loaderNoted.Load() {
		return
	}
	hasFoundNothing := errors.Is(err, ErrNotFound) && m.Counts.RemoteHits.Load() == 0
	if hasFoundNothing && m.loaderNoted.CompareAndSwap(false, true) {
		m.Node.Logger.Info("nearcache: a cache has no loader, so a key that Redis lacks is not found: "+
			"set Config.Load unless the items come only from writes", slog.String("cache", m.Keys.Cache))
	}
}

// noteWrite looks for mistakes in the keys of a write.
func (m *member) noteWrite(keys ...string) {
	for _, key := range keys {
		m.noteKey(key)
	}
	if !m.loaderNoted.Load() {
		m.loaderNoted.Store(true)
	}
}

// checkWrite is Pipeline.Check for the key of a write.
func (m *member) checkWrite(key string) error {
	m.noteWrite(key)
	return m.Check(key)
}

// reread reads hot keys for nobody. The next reader gets any error again.
func (m *member) reread(ctx context.Context, keys []string, origin reqctx.Origin, loads bool) {
	if m.Flags()&readthrough.Bypass != 0 {
		return
	}
	if m.tagged != nil {
		keys = m.tagged.index.Current(ctx, keys)
	}
	m.rereads.Add(uint64(len(keys)))
	m.Reread(ctx, keys, origin, loads)
}

func (m *member) Invalidate(full string, cause localcache.Cause) {
	if (m.entry.GoneTTL > 0 || m.entry.LagTTL > 0) && m.deletionNotice(full) {
		return
	}
	key := full[len(m.Keys.Prefix):]
	if strings.HasPrefix(key, l2.AliveSuffix) {
		return
	}
	hash := m.View.Key(key)
	if activity := m.Node.Watcher.Activity(); activity != nil && cause != localcache.Local {
		if info, held := m.View.Peek(hash); held && info.State != localcache.Expired {
			activity.Evicted(m.Keys.Cache)
		}
	}
	evicted := m.Pipeline.Invalidate(hash, cause)
	if cause == localcache.Tracking {
		m.lastGood.Pushed(hash)
	}
	if evicted {
		m.feed.send(EventEvict, key, cause.String(), nil)
	}
	switch {
	case m.hot == nil:
	case cause != localcache.Local:
		m.hot.Invalidated(hash)
	case !m.Node.NoRedis:
		m.hot.Undone(hash, evicted)
	}
}

// deletionNotice handles the key that another node deletes to tell fail-safe of a deleted item or an emptied cache.
func (m *member) deletionNotice(full string) bool {
	key, rest, isNotice := strings.Cut(full, l2.NoteSuffix)
	if isNotice && rest == l2.EveryKey && key == m.Keys.Prefix {
		m.Node.Servers.RaiseAllMinWatermarks()
		m.Emptied()
	} else if isNotice {
		m.Node.Servers.RaiseMinWatermark(key) // a lagging replica must not give fail-safe the value back
		m.Overwritten(key)
	}
	return isNotice
}

func (m *member) Overwritten(full string) {
	if key, ok := strings.CutPrefix(full, m.Keys.Prefix); ok && m.lastGood != nil {
		m.lastGood.Forget(m.View.Key(key))
	}
}

func (m *member) Emptied() {
	m.Pipeline.Emptied()
	m.lastGood.Flush()
}

func (m *member) Flushed(why servers.FlushReason) {
	if why == servers.FlushAll && m.Node.Servers.Capabilities().RegistersKeys {
		m.lastGood.Flush() // the tombstones of missed deletions are gone
	}
	m.feed.send(EventFlush, "", why.String(), nil)
}

func (m *member) Shutdown()               { m.feed.close() }
func (m *member) SetTracked(tracked bool) { m.Set(readthrough.Untracked, !tracked) }
func (m *member) SetWatched(watched bool) { m.Set(readthrough.Watched, watched) }

func (m *member) Bypass() uint8 { return uint8(m.Flags() & readthrough.Bypass) }

func (m *member) SetBypass(flags uint8) {
	m.Replace(readthrough.Bypass, readthrough.Flags(flags))
	if Bypass(flags)&BypassL1 != 0 {
		m.Node.Inputs.Bypass(m.Keys.Prefix)
	}
}
