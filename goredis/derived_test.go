package goredis_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestDerivedValuesRecordCommands(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	rdb := plainClient(t, server)
	near := attachWith(t, rdb, patient)
	pipelined := func(run func(context.Context, func(redis.Pipeliner) error) ([]redis.Cmder, error)) func(context.Context, string) (string, error) {
		return func(ctx context.Context, key string) (string, error) {
			var get *redis.StringCmd
			if _, err := run(ctx, func(p redis.Pipeliner) error {
				p.Get(ctx, key+"-absent")
				get = p.Get(ctx, key)
				return nil
			}); !errors.Is(err, redis.Nil) {
				return "", fmt.Errorf("the absent key: %w", err)
			}
			return get.Result()
		}
	}
	for name, c := range map[string]struct {
		kept bool
		read func(ctx context.Context, key string) (string, error)
	}{
		"GET": {true, func(ctx context.Context, key string) (string, error) { return rdb.Get(ctx, key).Result() }},
		"Fresh": {true, func(ctx context.Context, key string) (string, error) {
			return rdb.Get(goredis.Fresh(ctx), key).Result()
		}},
		"GETRANGE": {true, func(ctx context.Context, key string) (string, error) { return rdb.GetRange(ctx, key, 0, 9).Result() }},
		"pipeline": {true, pipelined(rdb.Pipelined)},
		"MGET": {true, func(ctx context.Context, key string) (string, error) {
			values, err := rdb.MGet(ctx, key, key+"-absent").Result()
			return fmt.Sprint(values[:min(1, len(values))]...), err
		}},
		"transaction": {false, pipelined(rdb.TxPipelined)},
		"FromRedis": {false, func(ctx context.Context, key string) (string, error) {
			return rdb.Get(goredis.FromRedis(ctx), key).Result()
		}},
		"script": {false, func(ctx context.Context, key string) (string, error) {
			return rdb.Eval(ctx, "return redis.call('GET', '"+key+"')", nil).Text()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			pages, err := derived.New(near.Client(), derived.Config[string, string]{Name: name, Compute: c.read, Timeout: slow})
			check(t, err)
			key := "test:" + name
			for version := range 6 { // enough wasted fills for the drop-in client to stop filling
				server.Do(t, "SET", key, fmt.Sprint(version))
				check(t, near.Client().Fence(t.Context()))
				if page, err := pages.Get(t.Context(), key); err != nil || page != fmt.Sprint(version) || pages.Explain(key).Kept != c.kept {
					t.Fatalf("version %d: %q, %v\n%v", version, page, err, pages.Explain(key))
				}
			}
		})
	}
}

func TestDerivedValuesObeyTheBoundOfAContext(t *testing.T) {
	for _, with := range []func(context.Context) context.Context{
		goredis.Fresh, goredis.FromRedis, func(ctx context.Context) context.Context { return goredis.MaxStaleness(ctx, time.Millisecond) },
	} {
		inBubble(t, func(b bubble) {
			pages, err := derived.New(b.near.Client(), derived.Config[string, string]{Name: "pages", Compute: func(ctx context.Context, key string) (string, error) {
				return b.rdb.Get(ctx, key).Result()
			}})
			check(b, err)
			want := func(ctx context.Context, expected string) {
				if page, err := pages.Get(ctx, "test:k"); err != nil || page != expected {
					b.Errorf("read %q, %v; want %q", page, err, expected)
				}
			}
			want(b.Context(), "old")
			b.route.DelayLinks(maxStaleness / 10)
			b.outside("SET", "test:k", "new")
			time.Sleep(2 * time.Millisecond)
			want(b.Context(), "old")
			want(with(b.Context()), "new")
		})
	}
}

// A ring moves keys to another server without an invalidation, and that server may have no cache.
func TestDerivedValueFollowsARing(t *testing.T) {
	inRing(t, 1, func(r testRing) {
		r.b.Disable("CLIENT TRACKING")
		pages, err := derived.New(r.attach().Client(), derived.Config[string, string]{Name: "pages", Compute: func(ctx context.Context, key string) (string, error) {
			return r.Get(ctx, key).Result()
		}})
		check(r, err)
		key := r.keyOn(r.b, "test:")
		for _, value := range []string{"on the first server", "on the added server", "overwritten there"} {
			check(r, r.Set(r.Context(), key, value, 0).Err())
			time.Sleep(maxStaleness)
			if page, err := pages.Get(r.Context(), key); page != value || err != nil {
				r.Errorf("read %q, %v; want %q", page, err, value)
			}
			r.SetAddrs(addressesOf(r.a, r.b))
		}
	})
}
