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
//	answer    wait for the flights, load a second time, and fall back on fail-safe
//
// Three pure functions hold the rules: budgetOf divides a read's time, next decides a flight's step, and progress.shouldHedge
// says when a reader loads a second time.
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
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/heapsize"
	"github.com/go-nearcache/nearcache/internal/ratelimit"
	"github.com/go-nearcache/nearcache/internal/readonly"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/redis/touch"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Loader loads one item. It gets the user's key.
//
// It is an interface, because wrapping a typed function in a closure would cost each hit of GetFunc an allocation.
type Loader interface {
	Load(ctx context.Context, key string) (erased.Value, error)
}

// A LoadManyFunc loads several items. failures holds the errors of single keys, and err applies to all other keys without a value.
type LoadManyFunc = func(ctx context.Context, keys []string) (values map[string]erased.Value, failures map[string]error, err error)

// Errors converts between the program's errors and those of the pipeline, in which only ErrNotFound is an absence.
type Errors interface {
	OfLoad(error) error    // gets the error of a Loader, on its goroutine
	IsOfOneRow(error) bool // gets the error of a LoadManyFunc: an absence that may concern only one of its keys
	ForReader(error) error // gets the error that a user's read returns for a key
}

// A Config describes one cache. The fields from Load on mean what they mean in the root package.
type Config struct {
	Node   *node.Node
	Scope  *node.Scope
	Keys   keycodec.Space
	Values ValueType
	Codec  *valuecodec.Codec
	Expiry *expiry.Policy

	// Origins has the original TTLs, which place the refresh point. If it is nil, every value is taken to have had Expiry.TTL.
	Origins *expiry.Origins

	// Describe returns what the log may show of a loader's failure.
	Describe func(error) []slog.Attr

	Errors Errors

	// Extends means that a refresh restarts the TTL instead of loading.
	Extends bool

	Load                                Loader
	LoadMany                            LoadManyFunc
	LoadTimeout, SoftTimeout, SourceLag time.Duration
	MaxConcurrentLoads                  int
	NoMarkers, TraceKeys                bool
}

// Hooks connect the features that build on the pipeline. Set them before the first read. Only Events is required.
type Hooks struct {
	Events    Events
	FailSafe  FailSafe
	Refresher Refresher
	Registry  Registry
	Samplers  []Sampler // called while the flag Sampled is on

	// Missed is told of each key that L1 did not answer, with the error of its read. It runs on the reader's goroutine.
	Missed func(key string, err error)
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
type Sampler interface {
	Sample(ctx context.Context, hit Hit)
}

// A Pipeline reads the items of one cache. All methods may be called from any goroutine.
type Pipeline struct {
	// The hit path reads these.
	View *localcache.View[Record] // only Values may fill it
	Switches
	touch *touch.Reporter

	Config
	Hooks
	Counts       Counts
	Rejections   Rejections
	StaleAnswers StaleAnswers
	Limiter      inflight.Limiter
	Contexts     reqctx.Keys

	reader       readpolicy.Reader[Record]
	flights      inflight.Table[flightState]
	loads        inflight.Loads[sharedResult]
	clock        atomic.Uint64 // orders flights and loads: a flight reads it, and a load advances it
	readerCounts inflight.ReaderCounts
	nextSign     atomic.Int64 // see keepAlive
	waiters      inflight.Waiters
	itemSize     send.ItemSize // of the values in Redis
	sizes        heapsize.Sizer
	watch        *readonly.Watch[localcache.Key] // nil outside nearcachetest
	names        *names.List                     // of the keys in L1, for refills; may be nil
	lag          *LagMarks                       // may be nil

	spareReads *sync.Pool // of *read; a pointer, because the runtime's list of pools must not keep the pipeline alive

	spellingLog, stuckLog, failureLog ratelimit.Limit
	oneRowLog                         sync.Once
}

// New returns an empty pipeline. The caller must Close it or the node.
func New(config Config) *Pipeline {
	n := config.Node
	view := config.Values.newView(n.Local, config.Keys.Cache)
	p := &Pipeline{View: view, touch: n.Touch, Config: config, sizes: heapsize.New(config.Codec.Type), lag: NewLagMarks(n.Local, config.SourceLag)}
	p.reader.Rules, p.reader.View, p.flights.View = &n.Rules, view, view
	p.Limiter.Max, p.flights.Ordered = config.MaxConcurrentLoads, n.NoRedis
	p.flights.RegistersKeys = n.Servers.Capabilities().RegistersKeys
	p.watch = readonly.NewWatch[localcache.Key](config.Keys.Cache, n.OnModified)
	p.spareReads = new(sync.Pool)
	p.Init(n)
	if n.Names != nil {
		p.reader.Refilled, p.names = true, names.NewList(n.Names, p.needsName)
	}
	return p
}

// Close drops the cache's entries from L1. Close the Scope first.
func (p *Pipeline) Close() {
	p.WakeAll()
	p.names.Close()
	p.lag.Close()
	p.View.Close()
}

// Loads reports whether the cache has a loader of its own.
func (p *Pipeline) Loads() bool { return p.Load != nil || p.LoadMany != nil }

// LeaseTTL covers a load and the storing of its result.
func (p *Pipeline) LeaseTTL() time.Duration { return p.LoadTimeout + p.Node.RemoteTimeout }

// Check returns an error if the cache is closed or cannot hold the key.
func (p *Pipeline) Check(key string) error {
	if err := p.Scope.Err(); err != nil {
		return err
	}
	return p.Keys.Check(key)
}

// Storing records that this node is about to store a value with a TTL.
func (p *Pipeline) Storing(key string, ttl time.Duration) {
	if ttl <= 0 {
		return
	}
	k := p.View.Key(key)
	p.Node.MissPredictor.Storing(k)
	if p.Origins != nil {
		p.Origins.Stored(k, ttl)
	}
}

func (p *Pipeline) owner(key string) *servers.Server { return p.Node.Servers.Of(p.Keys.Prefix, key) }
