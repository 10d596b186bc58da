package derived

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"reflect"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/cache/deps"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/heapsize"
	"github.com/go-nearcache/nearcache/internal/readonly"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// MaxInputs limits the distinct inputs that one computation reads. A whole mirror is one input, and so is another derived value.
const MaxInputs = deps.Max

// Reads fail with these errors whatever Compute returns.
var (
	// ErrTooManyInputs means that Compute has read more than [MaxInputs] inputs.
	ErrTooManyInputs = deps.ErrTooMany

	// ErrOtherClient means that Compute has read through another client, whose invalidations do not reach the derived cache.
	ErrOtherClient = deps.ErrOtherClient
)

// Config describes a [Cache]. Name and Compute are required.
type Config[K comparable, V any] struct {
	// Name identifies the cache in errors, telemetry and Client.SetBypass. No other cache of the client may have it.
	Name string

	// Compute returns the value of a key. It must depend only on the key and on reads that use ctx, which other goroutines may
	// share until Compute returns. It should not write.
	//
	// nearcache.ErrNotFound is kept like a value. Other errors are not kept, and a panic is returned as a nearcache.PanicError.
	//
	// ctx has the values of the reader that started the computation, but ends only after Timeout or with the cache. Other readers
	// share the result. Under Config.MaxConcurrentLoads, loads of inputs go first, as those of a loader's reads do.
	// A computation ends with its reader if one of those loads must: see nearcache.Config.RequestScoped.
	Compute func(ctx context.Context, key K) (V, error)

	// TTL limits how long a value is kept. Set it if Compute also depends on the time. Default 0: until the first input expires.
	TTL time.Duration

	// Timeout ends the context of Compute. A call that has not returned 100 ms later is abandoned. Default nearcache.DefaultLoadTimeout.
	Timeout time.Duration
}

func (c Config[K, V]) validate() error {
	switch {
	case c.Name == "":
		return errs.Config(c.Name, "Name", `""`, "is required: it names the cache in errors and telemetry")
	case c.Compute == nil:
		return errs.Config(c.Name, "Compute", "nil", "is required")
	case c.TTL != 0 && c.TTL < time.Millisecond:
		return errs.Config(c.Name, "TTL", c.TTL, "must be at least 1ms, or 0 to keep a value until an input expires")
	case c.Timeout < time.Millisecond:
		return errs.Config(c.Name, "Timeout", c.Timeout, "must be at least 1ms, or 0 for the default")
	}
	if err := keycodec.CheckType(reflect.TypeFor[K](), true); err != nil {
		return fmt.Errorf("nearcache: cache %q: %v cannot be a key: %w", c.Name, reflect.TypeFor[K](), err)
	}
	return nil
}

// A Cache holds derived values. Make it with [New]. All methods may be called from any goroutine.
//
// K is any key type of nearcache.Keyed. All readers of a node share a value, so treat what it points to as read-only.
type Cache[K comparable, V any] struct {
	// The hit path reads these.
	view     *localcache.View[result[K, V]]
	switches readthrough.Switches
	seed     maphash.Seed
	base     localcache.Key

	config     Config[K, V]
	node       *node.Node
	scope      *node.Scope
	shard      *localcache.Shard
	limiter    inflight.Limiter // has no limit: it identifies the cache in the search for cycles
	contexts   reqctx.Keys
	demand     inflight.Demand[K]
	keySizes   heapsize.Sizer[K]
	valueSizes heapsize.Sizer[V]
	watch      *readonly.Watch[K, V] // nil outside nearcachetest
	counts     counts

	mu     sync.Mutex
	queues map[K]*queue[K, V]
}

// New makes a cache of derived values on a client. If the config is invalid, the error names the field and the rule.
func New[K comparable, V any](client *nearcache.Client, config Config[K, V]) (*Cache[K, V], error) {
	config.Timeout = cmp.Or(config.Timeout, nearcache.DefaultLoadTimeout)
	if err := config.validate(); err != nil {
		return nil, err
	}
	if client == nil {
		return nil, errs.NilClient(config.Name)
	}
	n := extension.NodeOf(client)
	if n.Closed() {
		return nil, nearcache.ErrClosed
	}
	n.Servers.KeepMissingKeys() // an input may be absent
	c := &Cache[K, V]{
		config: config, node: n, seed: maphash.MakeSeed(), keySizes: heapsize.New[K](), valueSizes: heapsize.New[V](),
		queues: make(map[K]*queue[K, V]),
	}
	c.scope, c.view = n.NewScope(config.Name), localcache.NewView[result[K, V]](n.Local, config.Name)
	c.base = c.view.Key("")
	c.switches.Init(n)
	c.watch = readonly.NewWatch[K, V](config.Name, n.OnModified)
	c.switches.Set(readthrough.Sampled, c.watch != nil)
	var err error
	c.shard, err = n.Caches.RegisterDerived(config.Name, node.Derived{
		Bypass: c.bypass, SetBypass: c.setBypass, Snapshot: c.snapshot, Hits: func() uint64 { return c.Stats().Hits },
	})
	if err != nil {
		c.view.Close()
		return nil, err
	}
	return c, nil
}

// Name returns Config.Name.
func (c *Cache[K, V]) Name() string { return c.config.Name }

// Close drops the cache's values and frees its name. Client.Close closes all caches, so they need not be closed first.
//
// New reads fail with an error that matches nearcache.ErrClosed. Running computations may finish until ctx ends, and are then
// cancelled, in which case the error wraps that of ctx. A second call waits for the first.
func (c *Cache[K, V]) Close(ctx context.Context) error {
	c.switches.Set(readthrough.Closed, true)
	return c.scope.Close(ctx, func() {
		c.view.Close()
		c.node.Caches.UnregisterDerived(c.config.Name)
	})
}

func (c *Cache[K, V]) bypass() uint8 { return uint8(c.switches.Flags() & readthrough.Bypass) }

func (c *Cache[K, V]) setBypass(flags uint8) {
	c.switches.Replace(readthrough.Bypass, readthrough.Flags(flags))
	if readthrough.Flags(flags)&readthrough.BypassL1 != 0 {
		c.node.Inputs.Bypass("") // any other derived value may be built on one of these
	}
}

// hash returns the key in L1. It has only 64 bits of entropy, so a lookup also compares the key of the result.
func (c *Cache[K, V]) hash(key K) localcache.Key {
	return c.base.Derive(maphash.Comparable(c.seed, key))
}

// peek returns the last result of a key that L1 holds, valid or not, or nil.
func (c *Cache[K, V]) peek(key K) *result[K, V] {
	if found, _, ok := c.view.PeekValue(c.hash(key)); ok && found.key == key {
		return found
	}
	return nil
}
