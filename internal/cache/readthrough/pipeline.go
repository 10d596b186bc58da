// Package readthrough is the only path from a key that L1 did not answer to Redis and the loader.
//
// Every read is a batch of keys with a plan. It passes through these stages, one file each:
//
//	plan      what the read may use and store, its freshness bound and its deadline
//	local     a second look at L1, after a fence or under an outage policy
//	coalesce  join a running flight of the key, or lead a new one
//	fetch     ask Redis
//	queue     schedule what Redis does not have, and wait for other loads
//	admit     wait for a slot of MaxConcurrentLoads
//	lease     take the right to load, in this process and in the fleet
//	load      call the loader
//	store     write the result to Redis, L1 and fail-safe
//	answer    wait for the flights, and fall back on fail-safe
//
// Get is a batch of one. Refreshes, refills, audits and the read of Update are reads with other plans: see background.go.
package readthrough

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/names"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/cache/valuecodec"
	"github.com/go-nearcache/nearcache/internal/heapsize"
	"github.com/go-nearcache/nearcache/internal/ratelimit"
	"github.com/go-nearcache/nearcache/internal/readonly"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/redis/touch"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// A LoadFunc loads one item. It gets the user's key.
type LoadFunc[V any] = func(ctx context.Context, key string) (V, error)

// A LoadManyFunc loads several items. failures holds the errors of single keys, and err applies to all other keys without a value.
type LoadManyFunc[V any] = func(ctx context.Context, keys []string) (values map[string]V, failures map[string]error, err error)

// A Config describes one cache. The fields from Load on mean what they mean in the root package.
type Config[V any] struct {
	Node   *node.Node
	Scope  *node.Scope
	Keys   keycodec.Space
	Codec  *valuecodec.Codec[V]
	Expiry *expiry.Policy[V]

	// Origins has the original TTLs, which place the refresh point. If it is nil, every value is taken to have had Expiry.TTL.
	Origins *expiry.Origins

	// Describe returns what the log may show of a loader's failure.
	Describe func(error) []slog.Attr

	// Extends means that a refresh restarts the TTL instead of loading.
	Extends bool

	Load                                LoadFunc[V]
	LoadMany                            LoadManyFunc[V]
	Clone                               func(V) V
	LoadTimeout, SoftTimeout, SourceLag time.Duration
	MaxConcurrentLoads                  int
	TraceKeys                           bool
}

// Hooks connect the features that build on the pipeline. Set them before the first read. Only Events is required.
type Hooks[V any] struct {
	Events    Events
	FailSafe  FailSafe[V]
	Refresher Refresher[V]
	Registry  Registry
	Samplers  []Sampler[V] // called while the flag Sampled is on
}

// Events receives what users can subscribe to. No method may block.
type Events interface {
	Hit(key string, absent bool) // called while the flag Subscribed or Watched is on
	Miss(key string)
	Loaded(key string, err error)
}

// A Registry must know of each key before a loaded value is stored under it.
type Registry interface {
	Register(ctx context.Context, keys []string, ttls []time.Duration) error

	// Findable reports whether writers can find a key. Otherwise Redis counts as unavailable for it.
	Findable(key string) bool
}

// A Sampler sees every hit, and must return quickly.
type Sampler[V any] interface {
	Sample(ctx context.Context, hit Hit[V])
}

// A Pipeline reads the items of one cache. All methods may be called from any goroutine.
type Pipeline[V any] struct {
	// The hit path reads these.
	View *localcache.View[Record[V]]
	Switches
	touch *touch.Reporter

	Config[V]
	Hooks[V]
	Counts       Counts
	Rejections   Rejections
	StaleAnswers StaleAnswers
	Limiter      inflight.Limiter
	Contexts     reqctx.Keys

	reader   readpolicy.Reader[Record[V]]
	flights  inflight.Table[job[V]]
	loads    inflight.Loads[sharedResult[V]]
	clock    atomic.Uint64 // orders flights and loads: a flight reads it, and a load advances it
	demand   inflight.Demand[localcache.Key]
	waiters  inflight.Waiters
	itemSize send.ItemSize // of the values in Redis
	sizes    heapsize.Sizer[V]
	watch    *readonly.Watch[localcache.Key, V] // nil outside nearcachetest
	names    *names.List                        // of the keys in L1, for refills; may be nil
	lag      *LagMarks                          // may be nil

	spareReads *sync.Pool // of *read[V]; a pointer, because the runtime's list of pools must not keep the pipeline alive

	spellingLog, stuckLog, failureLog ratelimit.Limit
}

// New returns an empty pipeline. The caller must Close it or the node.
func New[V any](config Config[V]) *Pipeline[V] {
	n := config.Node
	view := localcache.NewView[Record[V]](n.Local, config.Keys.Cache)
	p := &Pipeline[V]{View: view, touch: n.Touch, Config: config, sizes: heapsize.New[V](), lag: NewLagMarks(n.Local, config.SourceLag)}
	p.reader.Rules, p.reader.View, p.flights.View = &n.Rules, view, view
	p.Limiter.Max, p.flights.Ordered = config.MaxConcurrentLoads, n.NoRedis
	p.watch = readonly.NewWatch[localcache.Key, V](config.Keys.Cache, n.OnModified)
	p.spareReads = new(sync.Pool)
	p.Init(n)
	if n.Names != nil {
		p.reader.Refilled, p.names = true, names.NewList(n.Names, p.needsName)
	}
	return p
}

// Close drops the cache's entries from L1. Close the Scope first.
func (p *Pipeline[V]) Close() {
	p.WakeAll()
	p.names.Close()
	p.lag.Close()
	p.View.Close()
}

// Loads reports whether the cache has a loader of its own.
func (p *Pipeline[V]) Loads() bool { return p.Load != nil || p.LoadMany != nil }

// LeaseTTL covers a load and the storing of its result.
func (p *Pipeline[V]) LeaseTTL() time.Duration { return p.LoadTimeout + p.Node.RemoteTimeout }

// Check returns an error if the cache is closed or cannot hold the key.
func (p *Pipeline[V]) Check(key string) error {
	if err := p.Scope.Err(); err != nil {
		return err
	}
	return p.Keys.Check(key)
}

// Storing records that this node is about to store a value with a TTL.
func (p *Pipeline[V]) Storing(key string, ttl time.Duration) {
	if ttl <= 0 {
		return
	}
	k := p.View.Key(key)
	p.Node.MissPredictor.Storing(k)
	if p.Origins != nil {
		p.Origins.Stored(k, ttl)
	}
}

// CopyForReader returns the reader's copy of a shared value.
func (p *Pipeline[V]) CopyForReader(value V) V {
	if p.Clone == nil {
		return value
	}
	return p.Clone(value)
}

func (p *Pipeline[V]) owner(key string) *servers.Server { return p.Node.Servers.Of(p.Keys.Prefix, key) }
