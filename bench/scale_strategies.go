package main

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/svg"
)

// A scaleStrategy is a contender of the suite scale.
type scaleStrategy struct {
	id    string // for -cells
	name  string
	color svg.Color
	open  func(format[string], context.Context, deployment) (serviceNode, error)
}

const (
	bcastID = "bcast"
	keysID  = "keys"
	asideID = "aside"
	plainID = "plain"
)

var scaleStrategies = []scaleStrategy{
	{bcastID, "nearcache, BCAST", svg.Blue, format[string].openNearcache},
	{keysID, "nearcache, key tracking", svg.Green, format[string].openKeyTracking},
	{asideID, asideName, svg.Gray, format[string].openCountingAside},
	{plainID, plainName, svg.Gray, format[string].openPlain},
	{"goredis", "go-redis's built-in cache", svg.Gray, format[string].openGoRedis},
}

func (f format[V]) openKeyTracking(ctx context.Context, d deployment) (serviceNode, error) {
	return f.openWith(ctx, d, nearcache.Options{Tracking: nearcache.RequireKeyTracking})
}

// openCountingAside is openAside with a count of hits, which rueidisaside lacks.
func (f format[V]) openCountingAside(_ context.Context, d deployment) (serviceNode, error) {
	counter := new(hitCounter)
	node, err := f.openAsideOn(d, func(option rueidis.ClientOption) (_ rueidis.Client, err error) {
		option.CacheSizeEachConn = d.localBytes
		counter.Client, err = rueidis.NewClient(option)
		return counter, err
	})
	node.hits = counter.hits.Load
	return node, err
}

// A hitCounter counts the values that rueidis serves from its cache. rueidisaside's locks are no values.
type hitCounter struct {
	rueidis.Client
	hits atomic.Uint64
}

func (c *hitCounter) DoCache(ctx context.Context, command rueidis.Cacheable, ttl time.Duration) rueidis.RedisResult {
	result := c.Client.DoCache(ctx, command, ttl)
	c.count(result)
	return result
}

func (c *hitCounter) DoMultiCache(ctx context.Context, commands ...rueidis.CacheableTTL) []rueidis.RedisResult {
	results := c.Client.DoMultiCache(ctx, commands...)
	for _, result := range results {
		c.count(result)
	}
	return results
}

func (c *hitCounter) count(result rueidis.RedisResult) {
	value, _ := result.ToString()
	if result.IsCacheHit() && value != "" && !strings.HasPrefix(value, rueidisaside.PlaceholderPrefix) {
		c.hits.Add(1)
	}
}

// openGoRedis is plain cache-aside on go-redis with its own client-side cache. It takes no lease.
func (f format[V]) openGoRedis(_ context.Context, d deployment) (serviceNode, error) {
	client := redis.NewClient(&redis.Options{
		Addr: d.server.Addr(), Protocol: 3,
		ClientSideCacheConfig: &redis.ClientSideCacheConfig{MaxMemoryBytes: int64(d.localBytes)},
	})
	return serviceNode{
		get: func(ctx context.Context, key string) (int, error) {
			value, err := client.Get(ctx, key).Result()
			if !errors.Is(err, redis.Nil) {
				return f.decoded(value, err)
			}
			value, err = f.loadEncoded(d.source, key)
			if err != nil {
				return 0, err
			}
			return f.decoded(value, client.Set(ctx, key, value, remoteTTL).Err())
		},
		invalidate: func(ctx context.Context, key string) error { return client.Del(ctx, key).Err() },
		hits:       func() uint64 { return client.CSCStats().Hits },
		close:      func() { _ = client.Close() },
	}, nil
}
