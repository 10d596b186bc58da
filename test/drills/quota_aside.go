package main

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A pageStore is Redis behind a plain or a drop-in client. Each call is one pipeline.
type pageStore struct {
	get func(ctx context.Context, keys []string) ([]string, error) // "" stands for an absent key
	add func(ctx context.Context, keys []string, value string)     // SET NX, which cannot undo the writer's SET
}

// readAside is cache-aside. It gives Redis half of a request's time, so that the database can still answer.
func (s *pageService) readAside(store pageStore) *pageReader {
	return &pageReader{read: func(ctx context.Context, items []string) ([]row, error) {
		deadline, _ := ctx.Deadline()
		half, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
		keys := lists.Map(items, func(item string) string { return s.way.prefix() + item })
		values, redisErr := store.get(half, keys)
		rows := make([]row, len(keys))
		var missing []int
		for i := range keys {
			if redisErr != nil || json.Unmarshal([]byte(values[i]), &rows[i]) != nil {
				missing = append(missing, i)
			}
		}
		if len(missing) == 0 {
			return rows, nil
		}
		loaded, err := s.load(ctx, "")
		for _, i := range missing {
			rows[i] = loaded
		}
		if err == nil && redisErr == nil {
			store.add(ctx, lists.Map(missing, func(i int) string { return keys[i] }), loaded.encoded())
		}
		return rows, err
	}}
}

func openRueidisReads(_ context.Context, s *pageService) (*pageReader, error) {
	options := s.options()
	options.Redis = s.rueidisOption()
	c, err := nearcache.NewRueidisWithOptions(options)
	if err != nil {
		return nil, err
	}
	get := func(ctx context.Context, keys []string) (values []string, _ error) {
		commands := lists.Map(keys, func(key string) rueidis.CacheableTTL {
			return rueidis.CT(c.B().Get().Key(key).Cache(), itemLife)
		})
		for _, result := range c.DoMultiCache(ctx, commands...) {
			value, err := result.ToString()
			if err != nil && !rueidis.IsRedisNil(err) {
				return nil, err
			}
			values = append(values, value)
		}
		return values, nil
	}
	add := func(ctx context.Context, keys []string, value string) {
		c.DoMulti(ctx, lists.Map(keys, func(key string) rueidis.Completed {
			return c.B().Set().Key(key).Value(value).Nx().Ex(itemLife).Build()
		})...)
	}
	return s.readAside(pageStore{get, add}), nil
}

// openGoRedisReads opens go-redis, with or without Attach.
func openGoRedisReads(ctx context.Context, s *pageService) (*pageReader, error) {
	c := s.config.Service
	rdb := redis.NewUniversalClient(&redis.UniversalOptions{
		Addrs: c.Addresses, Username: c.User, Password: c.Password, MasterName: c.MasterSet, ContextTimeoutEnabled: true,
		Dialer: func(ctx context.Context, _, address string) (net.Conn, error) {
			return s.dial(ctx, address, &net.Dialer{Timeout: rueidis.DefaultDialTimeout}, nil)
		},
	})
	if s.way.name != plainGoRedis {
		if _, err := goredis.AttachWithOptions(ctx, rdb, s.options()); err != nil {
			return nil, err
		}
	}
	get := func(ctx context.Context, keys []string) (values []string, _ error) {
		pipeline := rdb.Pipeline()
		replies := lists.Map(keys, func(key string) *redis.StringCmd { return pipeline.Get(ctx, key) })
		if _, err := pipeline.Exec(ctx); err != nil && !errors.Is(err, redis.Nil) {
			return nil, err
		}
		return lists.Map(replies, (*redis.StringCmd).Val), nil
	}
	add := func(ctx context.Context, keys []string, value string) {
		pipeline := rdb.Pipeline()
		for _, key := range keys {
			pipeline.SetNX(ctx, key, value, itemLife)
		}
		_, _ = pipeline.Exec(ctx) // the next reader loads again
	}
	return s.readAside(pageStore{get, add}), nil
}
