package main

import (
	"context"
	"fmt"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The sides of an overload drill share Redis, and nothing else.
const (
	typedSide     = "loader"
	controlSide   = "cache-aside"
	controlPrefix = "drill:aside:"
	byKeyPrefix   = "drill:by-key:" // of the side keyTracking
)

// A service is the program that an instance runs. The drill calls its exported methods through net/rpc.
type service struct {
	source *pooledSource
	get    func(ctx context.Context, key string) (string, error)
}

// The arguments are aliases, because net/rpc refuses unexported types.
type (
	serviceConfig = struct {
		Side, User, Password, MasterSet string
		Addresses                       []string
	}
	serviceRead = struct {
		Key      string
		Deadline time.Duration
	}
)

// serviceConfig tells an instance how to reach the site.
func (s *site) serviceConfig(side string) serviceConfig {
	config := serviceConfig{Side: side, User: s.User, Password: s.Password}
	config.Addresses = lists.Map(s.addresses(), func(address string) string { return s.route(address).Addr() })
	if s.topology == watched {
		config.MasterSet = redistest.SentinelMaster
	}
	return config
}

func rueidisOptionOf(c serviceConfig) rueidis.ClientOption {
	option := rueidis.ClientOption{InitAddress: c.Addresses, Username: c.User, Password: c.Password}
	option.Sentinel.MasterSet = c.MasterSet
	return option
}

// Open connects to Redis. The typed cache has the default settings, except for the policy of its side.
func (s *service) Open(c serviceConfig, _ *bool) error {
	option := rueidisOptionOf(c)
	if c.Side == controlSide {
		option.DisableCache = true
		option.DisableRetry = true
		redis, err := rueidis.NewClient(option)
		s.get = cacheAside{redis, s.source}.get
		return err
	}
	options := nearcache.Options{Redis: option, Prefixes: []string{loadedPrefix}}
	if c.Side == keyTracking {
		options.Tracking, options.Prefixes = nearcache.RequireKeyTracking, []string{byKeyPrefix}
	}
	client, err := nearcache.Open(context.Background(), options)
	if err != nil {
		return err
	}
	items, err := nearcache.New(client, nearcache.Config[string]{
		Name: "items", Prefix: options.Prefixes[0], Codec: nearcache.String(), Load: s.source.load,
	})
	s.get = func(ctx context.Context, key string) (string, error) { return items.Get(ctx, key) }
	return err
}

// Get serves one request. A failed read sets failure, whereas an error ends the drill.
func (s *service) Get(read serviceRead, failure *string) error {
	ctx, cancel := context.WithTimeout(context.Background(), read.Deadline)
	defer cancel()
	switch value, err := s.get(ctx, read.Key); {
	case err != nil:
		*failure = err.Error()
	case value != read.Key:
		return fmt.Errorf("drills: a read of %q returns %q", read.Key, value)
	}
	return nil
}

func (s *service) SetQueryTime(length time.Duration, _ *bool) error {
	s.source.queryTime.Store(int64(length))
	return nil
}

// TakeQueries counts the queries since its last call.
func (s *service) TakeQueries(_ bool, queries *int64) error {
	*queries = s.source.queries.Swap(0)
	return nil
}

// cacheAside is the control. It gives Redis half of a request's time, so that the source can still answer.
type cacheAside struct {
	redis  rueidis.Client
	source *pooledSource
}

func (c cacheAside) get(ctx context.Context, key string) (string, error) {
	deadline, _ := ctx.Deadline()
	half, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
	defer cancel()
	value, err := c.redis.Do(half, c.redis.B().Get().Key(controlPrefix+key).Build()).ToString()
	if err == nil {
		return value, nil
	}
	absent := rueidis.IsRedisNil(err)
	value, err = c.source.load(ctx, key)
	if err == nil && absent {
		c.redis.Do(ctx, c.redis.B().Set().Key(controlPrefix+key).Value(value).Ex(time.Hour).Build())
	}
	return value, err
}
