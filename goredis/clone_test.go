package goredis_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
)

// A breakerHook fails single commands while it is open.
type breakerHook struct {
	counting
	open atomic.Bool
}

var errBreakerOpen = errors.New("the circuit breaker is open")

func (b *breakerHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if b.open.Load() {
			return errBreakerOpen
		}
		return next(ctx, cmd)
	}
}

// A cloneTest has an attached client, which has had another hook since Attach.
type cloneTest struct {
	bubble
	own   redis.Hook
	later *breakerHook
	logs  *strings.Builder
}

// clone returns a client from WithTimeout. inherited are the hooks of the original client, which go-redis copies only
// from version 9.24.
func (c *cloneTest) clone(inherited ...redis.Hook) *redis.Client {
	probe, seen := redis.NewClient(c.options()), new(counting)
	defer probe.Close()
	probe.AddHook(seen)
	check(c, probe.WithTimeout(time.Minute).Ping(c.Context()).Err())
	clone := c.rdb.WithTimeout(time.Minute)
	if copiesHooks := seen.commands.Load() > 0; !copiesHooks {
		for _, hook := range inherited {
			clone.AddHook(hook)
		}
	}
	return clone
}

func (c *cloneTest) read(rdb *redis.Client, times int) {
	for range times {
		check(c, rdb.Get(c.Context(), "test:k").Err(), errBreakerOpen)
	}
}

func TestCloneCachesOrWarnsOnce(t *testing.T) {
	const many = 100
	for name, test := range map[string]struct {
		warns bool
		run   func(*cloneTest) (reader *redis.Client)
	}{
		"cloned before the first command": {true, func(c *cloneTest) *redis.Client { return c.clone(c.own, c.later) }},
		"a hook of its own": {true, func(c *cloneTest) *redis.Client {
			c.read(c.rdb, 1)
			clone := c.clone(c.own, c.later, c.own)
			clone.AddHook(new(counting))
			return clone
		}},
		"the original": {false, func(c *cloneTest) *redis.Client { return c.rdb }},
		"cloned after the first command": {false, func(c *cloneTest) *redis.Client {
			c.read(c.rdb, 1)
			return c.clone(c.own, c.later, c.own)
		}},
		"a clone for each request": {false, func(c *cloneTest) *redis.Client {
			first, second := c.clone(c.own, c.later), c.clone(c.own, c.later)
			c.read(first, 3)
			c.read(second, 3)
			return c.clone(c.own, c.later, c.own)
		}},
		"an open circuit breaker": {false, func(c *cloneTest) *redis.Client {
			c.read(c.rdb, 1)
			clone := c.clone(c.own, c.later, c.own)
			c.later.open.Store(true)
			c.read(clone, many)
			c.later.open.Store(false)
			return clone
		}},
		"a cache of its own": {false, func(c *cloneTest) *redis.Client {
			clone := c.clone(c.own, c.later)
			c.near = attach(c, clone)
			return clone
		}},
		"attached to the same cache again": {true, func(c *cloneTest) *redis.Client {
			clone := c.clone(c.own, c.later)
			_, err := goredis.AttachTo(c.near.Client(), clone)
			check(c, err)
			return clone
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				c := &cloneTest{bubble: b, later: new(breakerHook), logs: new(strings.Builder)}
				c.rdb, c.near = b.attachWith(nearcache.Options{Logger: slog.New(slog.NewTextHandler(c.logs, nil))})
				original := c.near
				c.own = goredis.HookOf(c.near)
				c.rdb.AddHook(c.later)
				reader := test.run(c)
				before := hits(c.near)
				c.read(reader, many)
				answered := hits(c.near) - before
				check(b, original.Client().Close(b.Context())) // nothing writes to the log afterwards

				warnings := strings.Count(c.logs.String(), "add all hooks to the original client before Attach")
				if caches := answered > many/2; caches == test.warns {
					b.Errorf("L1 has answered %d of %d reads", answered, many)
				}
				if test.warns && warnings != 1 || !test.warns && warnings != 0 {
					b.Errorf("the log has %d warnings:\n%s", warnings, c.logs)
				}
			})
		})
	}
}
