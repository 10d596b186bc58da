package goredis_test

import (
	"context"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

// readPaths returns the ways to read "test:k" with a context, whether or not the hook gets that context.
func readPaths() map[string]func(bubble, context.Context) *redis.StringCmd {
	paths := maps.Clone(indirect)
	paths["Get"] = func(b bubble, reader context.Context) *redis.StringCmd { return b.rdb.Get(reader, "test:k") }
	paths["MGet"] = func(b bubble, reader context.Context) *redis.StringCmd {
		values, err := b.rdb.MGet(reader, "test:k").Result()
		if err != nil {
			return redis.NewStringResult("", err)
		}
		return redis.NewStringResult(values[0].(string), nil)
	}
	paths["own pipeline"] = func(b bubble, reader context.Context) *redis.StringCmd {
		pipe := b.rdb.Pipeline()
		get := pipe.Get(reader, "test:k")
		_, _ = pipe.Exec(reader)
		return get
	}
	return paths
}

// handle subscribes a handler, and returns a function that sends it a message without delay.
func (b bubble) handle(do func(context.Context, broadcast.Message)) (publish func()) {
	bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	check(b, err)
	b.Cleanup(func() { check(b, bus.Close(context.Background())) })
	handler := broadcast.Handler{Message: func(ctx context.Context, m broadcast.Message) error {
		do(ctx, m)
		return nil
	}}
	_, err = bus.Subscribe(b.Context(), "changes", handler, broadcast.ReceiveOwn())
	check(b, err)
	return func() { check(b, bus.Publish(b.Context(), broadcast.Message{Topic: "changes"})) }
}

func TestGoRedisHandlerSeesTheWriteBeforeItsMessage(t *testing.T) {
	for path, read := range readPaths() {
		t.Run(path, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				got := make(chan string)
				publish := b.handle(func(ctx context.Context, _ broadcast.Message) {
					got <- read(b, b.Context()).Val()
					got <- read(b, ctx).Val()
				})
				b.route.DelayLinks(300 * time.Millisecond)
				b.outside("SET", "test:k", "new")
				publish()
				if outside, inside := <-got, <-got; outside != "old" || inside != "new" {
					b.Errorf("a plain read got %q, and the handler's %q", outside, inside)
				}
			})
		})
	}
}

// With a round trip for each message, the handler would finish only 1,000 of the 5,000 messages of a second.
func TestGoRedisHandlerKeepsUp(t *testing.T) {
	for _, path := range []string{"Get", "MGet", "own pipeline", "Process"} {
		t.Run(path, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				const messages = 2000
				b.route.SetLatency(time.Millisecond / 2)
				read := readPaths()[path]
				var lag, handled atomic.Int64
				publish := b.handle(func(ctx context.Context, m broadcast.Message) {
					if read(b, ctx).Val() == "old" {
						handled.Add(1)
					}
					lag.Store(max(lag.Load(), int64(time.Since(m.Time))))
				})
				for range messages {
					publish()
					time.Sleep(time.Millisecond / 5)
				}
				time.Sleep(time.Second)
				b.Logf("lag %v", time.Duration(lag.Load()))
				if lag := time.Duration(lag.Load()); handled.Load() != messages || lag > 20*time.Millisecond {
					b.Errorf("%d messages were handled, up to %v late", handled.Load(), lag)
				}
			})
		})
	}
}

// The node has not noticed the hang when the read fails. Other reads are hits until then.
func TestGoRedisHandlerGetsAStaleValueWhenRedisBeginsToHang(t *testing.T) {
	paths := readPaths()
	delete(paths, "AsyncAutoPipeline") // go-redis copies the error of its other command to the whole batch
	paths["GetRange"] = func(b bubble, reader context.Context) *redis.StringCmd {
		return b.rdb.GetRange(reader, "test:k", 0, -1)
	}
	for path, read := range paths {
		t.Run(path, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				options := b.options()
				options.ReadTimeout, options.MaxRetries = 100*time.Millisecond, -1
				b.rdb = redis.NewClient(options)
				b.Cleanup(func() { _ = b.rdb.Close() })
				b.near = attachWith(b, b.rdb, nearcache.Options{
					Prefixes: []string{"test:"}, OnDisconnect: nearcache.ServeStale, StaleLimit: time.Hour,
				})
				untilHit(b.T, b.near, func() { read(b, b.Context()) })
				got := make(chan *redis.StringCmd)
				publish := b.handle(func(ctx context.Context, _ broadcast.Message) {
					get := read(b, ctx)
					_ = get.Err() // an asynchronous read must end in the handler
					got <- get
				})
				b.route.DelayLinks(time.Minute)
				b.route.DelayReplies(time.Minute)
				publish()
				if value, err := (<-got).Result(); value != "old" || err != nil {
					b.Errorf("the handler read %q, %v", value, err)
				}
				b.route.DelayLinks(0)
				b.route.DelayReplies(0)
				b.route.Cut(memory.All)
			})
		})
	}
}

// The end of the handler's context says nothing about Redis.
func TestGoRedisCancelledHandlerGetsNoStaleValue(t *testing.T) {
	for _, path := range []string{"Get", "MGet", "own pipeline"} {
		read := readPaths()[path]
		t.Run(path, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				b.rdb = redis.NewClient(b.options())
				b.Cleanup(func() { _ = b.rdb.Close() })
				b.near = attachWith(b, b.rdb, nearcache.Options{
					Prefixes: []string{"test:"}, OnDisconnect: nearcache.ServeStale, StaleLimit: time.Hour,
				})
				untilHit(b.T, b.near, func() { read(b, b.Context()) })
				got := make(chan string)
				publish := b.handle(func(ctx context.Context, _ broadcast.Message) {
					ctx, cancel := context.WithCancel(ctx)
					cancel()
					got <- read(b, ctx).Val()
				})
				b.route.DelayLinks(5 * time.Millisecond)
				b.outside("SET", "test:k", "new")
				publish()
				if value := <-got; value == "old" {
					b.Errorf("the handler read %q", value)
				}
			})
		})
	}
}
