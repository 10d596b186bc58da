package main

import (
	"context"
	"errors"
	"slices"

	gojson "github.com/goccy/go-json"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/go-nearcache/nearcache"
)

// A nearShop has the settings of docs/guide.md, except for RemoteTimeout. It records the sampled spans and all
// metrics, and exports them nowhere.
type nearShop struct {
	tracers    *sdktrace.TracerProvider
	client     *nearcache.Client
	userCache  *nearcache.Cache[shopUser]
	orderCache *nearcache.Tagged[[]shopOrder]
}

func openNearShop(ctx context.Context, s *shop) (shopNode, error) {
	exporter := tracetest.NewNoopExporter()
	tracers := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithSampler(s.sampler))
	client, err := nearcache.Open(ctx, nearcache.Options{
		Redis:          s.redis(),
		Prefixes:       []string{userPrefix, ordersPrefix},
		MaxBytes:       s.nearBytes,
		TracerProvider: tracers,
		MeterProvider:  sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader())),
	})
	if err != nil {
		return nil, errors.Join(err, tracers.Shutdown(ctx))
	}
	users := nearcache.Config[shopUser]{
		Name: "users", Prefix: userPrefix, TTL: remoteTTL,
		Load: s.db.user, LoadMany: s.db.users, MaxConcurrentLoads: 20,
	}
	orders := nearcache.Config[[]shopOrder]{
		Name: "orders", Prefix: ordersPrefix, TTL: remoteTTL,
		Load: s.db.orders, MaxConcurrentLoads: 20,
	}
	if s.library.fastJSON { // without Clone, each hit would decode
		users.Codec, users.Clone = fastJSON[shopUser](), cloneShopUser
		orders.Codec, orders.Clone = fastJSON[[]shopOrder](), cloneShopOrders
	}
	userCache, usersErr := nearcache.New(client, users)
	orderCache, ordersErr := nearcache.NewTagged(client, orders, func(page string) []string {
		return []string{customerTag(customerOf(page))}
	})
	n := &nearShop{tracers, client, userCache, orderCache}
	if err := errors.Join(usersErr, ordersErr); err != nil {
		n.close()
		return nil, err
	}
	return n, nil
}

func clonePointer[T any](shared *T) *T {
	if shared == nil {
		return nil
	}
	return new(*shared)
}

func cloneShopUser(u shopUser) shopUser {
	u.Roles, u.DeletedAt, u.Recent = slices.Clone(u.Roles), clonePointer(u.DeletedAt), cloneShopOrders(u.Recent)
	return u
}

func cloneShopOrders(shared []shopOrder) []shopOrder {
	own := slices.Clone(shared)
	for i := range own {
		own[i].Coupon = clonePointer(own[i].Coupon)
	}
	return own
}

func fastJSON[V any]() nearcache.Codec[V] {
	return nearcache.Codec[V]{
		Encode: func(value V) ([]byte, error) { return gojson.Marshal(&value) },
		Decode: func(data []byte) (value V, err error) {
			err = gojson.Unmarshal(data, &value)
			return value, err
		},
	}
}

func customerTag(customer string) string { return "customer:" + customer }

func (n *nearShop) user(ctx context.Context, id string) (shopUser, error) {
	return n.userCache.Get(ctx, id)
}

func (n *nearShop) users(ctx context.Context, ids []string) (map[string]shopUser, error) {
	return n.userCache.GetMany(ctx, ids)
}

func (n *nearShop) orders(ctx context.Context, page string) ([]shopOrder, error) {
	return n.orderCache.Get(ctx, page)
}

func (n *nearShop) userChanged(ctx context.Context, id string) error {
	return n.userCache.Delete(ctx, id)
}

func (n *nearShop) ordersChanged(ctx context.Context, customer string) error {
	return n.orderCache.InvalidateTag(ctx, customerTag(customer))
}

func (n *nearShop) close() {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	_ = n.client.Close(ctx)
	_ = n.tracers.Shutdown(ctx)
}
