package goredis_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
)

// Ways to read "test:k" on which the hook does not get the reader's context.
var indirect = map[string]func(b bubble, reader context.Context) *redis.StringCmd{
	"pipeline": func(b bubble, reader context.Context) *redis.StringCmd {
		pipe := b.rdb.Pipeline()
		pipe.Exists(b.Context(), "other")
		get := pipe.Get(reader, "test:k")
		_, _ = pipe.Exec(b.Context())
		return get
	},
	"AutoPipeline": func(b bubble, reader context.Context) *redis.StringCmd {
		auto, err := b.rdb.AutoPipeline()
		check(b, err)
		return auto.Get(reader, "test:k")
	},
	"AsyncAutoPipeline": func(b bubble, reader context.Context) *redis.StringCmd {
		auto, err := b.rdb.AsyncAutoPipeline()
		check(b, err)
		auto.Get(b.Context(), "other")
		return auto.Get(reader, "test:k")
	},
	"Process": func(b bubble, reader context.Context) *redis.StringCmd {
		get := redis.NewStringCmd(reader, "get", "test:k")
		_ = b.rdb.Process(b.Context(), get)
		return get
	},
}

func TestOptionsOfAQueuedCommand(t *testing.T) {
	options := map[string]func(context.Context) context.Context{
		"Fresh": goredis.Fresh, "FromRedis": goredis.FromRedis,
		"MaxStaleness": func(ctx context.Context) context.Context { return goredis.MaxStaleness(ctx, 10*time.Millisecond) },
	}
	for path, read := range indirect {
		for name, option := range options {
			t.Run(path+"/"+name, func(t *testing.T) {
				inBubble(t, func(b bubble) {
					b.route.DelayLinks(300 * time.Millisecond)
					b.outside("SET", "test:k", "new")
					time.Sleep(20 * time.Millisecond)
					if got := read(b, b.Context()).Val(); got != "old" {
						b.Errorf("a plain read is no hit: %q", got)
					}
					if got := read(b, option(b.Context())).Val(); got != "new" {
						b.Errorf("read %q", got)
					}
				})
			})
		}
	}
}

func TestLoaderReadsFreshThroughAnAutoPipeliner(t *testing.T) {
	inBubble(t, func(b bubble) {
		loaded, err := nearcache.New(b.near.Client(), nearcache.Config[string]{Name: "loaded", Prefix: "test:loaded:", Load: func(ctx context.Context, _ string) (string, error) {
			b.outside("SET", "test:k", "new")
			return indirect["AutoPipeline"](b, ctx).Result()
		}})
		check(b, err)
		b.route.DelayLinks(300 * time.Millisecond)
		if got, err := loaded.Get(b.Context(), "1"); got != "new" {
			b.Errorf("loaded %q, %v", got, err)
		}
	})
}

func TestQueuedReadsGoToRedisWithoutTheField(t *testing.T) {
	goredis.ForgetContexts(t)
	for _, path := range []string{"pipeline", "AutoPipeline", "AsyncAutoPipeline"} {
		inBubble(t, func(b bubble) {
			b.overwriteUnseen()
			if got := indirect[path](b, b.Context()).Val(); got != "new" {
				b.Errorf("%s: read %q", path, got)
			}
		})
	}
}

// uncomparable is a context on which == panics.
type uncomparable struct {
	context.Context
	_ []int
}

func TestContextOfACommand(t *testing.T) {
	own := goredis.Fresh(t.Context())
	call := context.Context(uncomparable{Context: t.Context()})
	for _, build := range []func(context.Context) redis.Cmder{
		func(ctx context.Context) redis.Cmder { return redis.NewStringCmd(ctx) },
		func(ctx context.Context) redis.Cmder { return redis.NewMapStringStringCmd(ctx) },
		func(ctx context.Context) redis.Cmder { return redis.NewSliceCmd(ctx) },
		func(ctx context.Context) redis.Cmder { return redis.NewCmd(ctx) },
	} {
		if got, known := goredis.OwnContext(call, build(own)); got != own || !known {
			t.Errorf("%T: %v, %v", build(own), got, known)
		}
		if got, known := goredis.OwnContext(call, build(call)); got != nil || !known {
			t.Errorf("%T with the context of the call: %v, %v", build(own), got, known)
		}
	}
	type wrapped struct{ *redis.StringCmd }
	for _, cmd := range []redis.Cmder{wrapped{redis.NewStringCmd(own)}, &wrapped{redis.NewStringCmd(own)}} {
		if _, known := goredis.OwnContext(call, cmd); known {
			t.Errorf("found a context in a %T", cmd)
		}
	}
}

// reasons is an error that cannot be compared.
type reasons []string

func (reasons) Error() string { return "the breaker is open" }

type switchedBreaker struct{ open atomic.Bool }

func (b *switchedBreaker) Allow() error {
	if b.open.Load() {
		return reasons{"too many failures"}
	}
	return nil
}

func (*switchedBreaker) ReportResult(error) {}

// The redis.Nil of a hit does not hide the failure of the other commands.
func TestPipelineWithAnErrorOfSliceType(t *testing.T) {
	inBubble(t, func(b bubble) {
		options, limiter := b.options(), new(switchedBreaker)
		options.Limiter = limiter
		rdb, near := attached(b, options)
		untilHit(b, near, func() { check(b, rdb.Get(b.Context(), "test:none").Err(), redis.Nil) })
		limiter.open.Store(true)
		pipe := rdb.Pipeline()
		pipe.Get(b.Context(), "test:none")
		pipe.Incr(b.Context(), "visits")
		_, err := pipe.Exec(b.Context())
		if _, ok := errors.AsType[reasons](err); !ok {
			b.Errorf("got %v", err)
		}
	})
}
