package services

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// features say how the caches of a seed are configured and read, and how its services are built.
type features struct {
	RefreshAhead, StaleWhileRevalidate, RefreshInvalidated bool
	Shadow, FailSafe, NegativeTTL, MaxConcurrentLoads      bool
	LoadMany, Tags, RequestScoped                          bool

	GetFunc     bool // readers pass the loader to GetFunc and GetManyFunc
	LoadPerCall bool // in all caches without Update; their readers pass the loader, also without GetFunc

	DetachedRefresh bool // in all caches whose keys name the tenant, and other refreshes are RequestScoped; off with RequestScoped and Baggage
	KeyTracking     bool // all nodes but the first have RequireKeyTracking

	// The uncached service has the following features too.

	Baggage     bool // the tenant travels only in OpenTelemetry's baggage
	Transaction bool // each request runs in one transaction, which its context holds
	Dataloader  bool // concurrent loads of records share a query; off with Transaction, whose queries cannot be shared
}

// refreshes reports whether a hit refreshes an item that is due. A hit refreshes nothing on a transaction,
// but a detached refresh uses the pool.
func (f features) refreshes() bool {
	return (f.RefreshAhead || f.StaleWhileRevalidate) && (!f.Transaction || f.DetachedRefresh)
}

// choose returns the framework and the features of a seed. Twelve seeds in a row pair each framework with each kind
// of refresh.
func choose(seed int) (framework, features) {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	coin := func() bool { return random.IntN(2) == 0 }
	refresh := seed / len(frameworks) % 3
	transaction := seed%7 == 2 || seed%7 == 5
	mayTag := seed != 1 // so that a default seed refreshes an untagged cache with LoadPerCall in the background
	return frameworks[seed%len(frameworks)], features{
		RefreshAhead: refresh == 0, StaleWhileRevalidate: refresh == 1, RefreshInvalidated: coin(),
		Shadow: coin(), FailSafe: coin(), NegativeTTL: coin(), MaxConcurrentLoads: coin(),
		LoadMany: coin(), GetFunc: coin(), Tags: coin() && mayTag, RequestScoped: seed%5 == 4, KeyTracking: coin(),
		DetachedRefresh: seed%5 == 0 || seed%5 == 2, LoadPerCall: seed%9 == 1 || seed%9 == 2 || seed%9 == 4,
		Baggage: seed%5 == 3, Transaction: transaction, Dataloader: coin() && !transaction,
	}
}

// A store is a cache or its uncached stand-in.
type store[V any] interface {
	cachetest.Items[V]
	GetFunc(context.Context, string, func(context.Context, string) (V, error), ...nearcache.ReadOption) (V, error)
	GetManyFunc(
		context.Context, []string, func(context.Context, []string) (map[string]V, error), ...nearcache.ReadOption,
	) (map[string]V, error)
	Update(context.Context, string, func(V, bool) (V, error), ...nearcache.WriteOption) (V, error)
}

// A node makes the stores of one service. The uncached service has no client.
type node struct {
	client *nearcache.Client
	faults *nearcachetest.Faults // between the client and Redis
	features
}

// newStore adds the node's features to a configuration that has the name and the callbacks.
func newStore[V any](t *testing.T, n node, config nearcache.Config[V]) store[V] {
	if n.client == nil {
		return direct[V]{config}
	}
	config.Prefix = harness.Prefix + config.Name + ":"
	config.LoadTimeout = harness.Slow
	config.TTL = time.Second
	config.CacheInTransaction = n.Transaction                 // every request then has one, so the caches would stay empty
	detaches := n.DetachedRefresh && config.Name != "devices" // the key of a device is a UUID
	hasRefreshes := n.RefreshAhead || n.StaleWhileRevalidate || n.RefreshInvalidated
	config.RequestScoped = n.RequestScoped || hasRefreshes && !detaches
	if n.RefreshAhead {
		config.RefreshAhead = 0.75
	}
	if n.StaleWhileRevalidate {
		config.TTL, config.StaleWhileRevalidate = 300*time.Millisecond, time.Minute
	}
	if n.RefreshInvalidated {
		config.RefreshInvalidated = 1000
	}
	if n.Shadow && detaches {
		config.Shadow = nearcache.Shadow{SampleRate: 0.2}
	}
	if n.NegativeTTL {
		config.NegativeTTL = time.Second
	}
	if n.MaxConcurrentLoads {
		config.MaxConcurrentLoads = 2
	}
	if detaches {
		detach(&config)
	}
	tagged := n.Tags && config.Store == nil
	if n.FailSafe && !tagged {
		config.FailSafe.MaxAge = time.Minute
	}

	own := withLoaders[V]{t: t, load: config.Load, loadMany: config.LoadMany, requestScoped: n.RequestScoped}
	config.LoadPerCall = n.LoadPerCall && config.Name != "users" // Update needs Load
	needsLoad := n.Shadow || config.Store != nil
	switch {
	case config.LoadPerCall:
		config.Load, config.LoadMany = nil, nil
	case n.GetFunc && !needsLoad:
		config.Load = nil // LoadMany stays, because changeOrderLate needs the repeat of an invalidation
	}
	var cache store[V]
	var err error
	switch byUUID := config.Name == "devices"; {
	case byUUID && tagged:
		cache, _, err = cachetest.NewTagged[pgtype.UUID](n.client, config, tenantTag)
	case byUUID:
		cache, err = cachetest.New[pgtype.UUID](n.client, config)
	case tagged:
		cache, err = nearcache.NewTagged(n.client, config, tenantTag)
	default:
		cache, err = nearcache.New(n.client, config)
	}
	harness.Check(t, err)
	if n.GetFunc || config.LoadPerCall {
		own.store = cache
		return own
	}
	return cache
}

func tenantTag(key string) []string {
	if tenant, _, ok := strings.Cut(key, "/"); ok {
		return []string{tenant}
	}
	return nil
}

// direct is a store without a cache. It only calls the callbacks of its configuration.
type direct[V any] struct{ config nearcache.Config[V] }

func (d direct[V]) Get(ctx context.Context, key string, _ ...nearcache.ReadOption) (V, error) {
	return d.config.Load(ctx, key)
}

func (direct[V]) GetFunc(
	ctx context.Context, key string, load func(context.Context, string) (V, error), _ ...nearcache.ReadOption,
) (V, error) {
	return load(ctx, key)
}

func (d direct[V]) GetMany(ctx context.Context, keys []string, _ ...nearcache.ReadOption) (map[string]V, error) {
	return d.config.LoadMany(ctx, keys)
}

func (direct[V]) GetManyFunc(
	ctx context.Context, keys []string, load func(context.Context, []string) (map[string]V, error),
	_ ...nearcache.ReadOption,
) (map[string]V, error) {
	return load(ctx, keys)
}

func (d direct[V]) Set(ctx context.Context, key string, value V, _ ...nearcache.WriteOption) error {
	return d.config.Store(ctx, key, value)
}

func (d direct[V]) Update(
	ctx context.Context, key string, change func(V, bool) (V, error), _ ...nearcache.WriteOption,
) (V, error) {
	value, err := d.Get(ctx, key)
	if err != nil && !errors.Is(err, nearcache.ErrNotFound) {
		return value, err
	}
	value, err = change(value, err == nil)
	if err != nil {
		return value, err
	}
	return value, d.Set(ctx, key, value)
}

func (direct[V]) Delete(context.Context, string) error        { return nil }
func (direct[V]) Invalidate(context.Context, ...string) error { return nil }
