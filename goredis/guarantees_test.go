package goredis_test

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// The tests of this file check the go-redis column of test/integration/guarantees/README.md, in virtual time.

const maxStaleness = nearcache.DefaultMaxStaleness

// A bubble is an attached client of an in-memory Redis. Its L1 holds "old" under "test:k".
type bubble struct {
	*testing.T
	server *memory.Server
	route  *memory.Route
	rdb    *redis.Client
	near   *goredis.Near
}

func inBubble(t *testing.T, test func(bubble)) {
	virtualtime.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // rueidis has goroutines that sleep after Close
		b := bubble{T: t, server: memory.New()}
		t.Cleanup(b.server.Close)
		b.route = b.server.NewRoute()
		b.route.SetLatency(time.Millisecond)
		b.outside("SET", "test:k", "old")
		b.rdb, b.near = attached(t, b.options())
		untilHit(t, b.near, func() { b.want(t.Context(), "old") })
		test(b)
	})
}

func (b bubble) options() *redis.Options {
	return &redis.Options{
		Addr:   "127.0.0.1:0", // never dialed; go-redis would resolve a host name, which fails in a bubble
		Dialer: func(context.Context, string, string) (net.Conn, error) { return b.route.Dial() },
	}
}

// attachWith returns another client, with these options for its cache.
func (b bubble) attachWith(options nearcache.Options) (*redis.Client, *goredis.Near) {
	rdb := redis.NewClient(b.options())
	b.Cleanup(func() { _ = rdb.Close() })
	return rdb, attachWith(b, rdb, options)
}

// outside runs a command as another program.
func (b bubble) outside(name string, args ...string) {
	_, err := b.server.Do(name, args...)
	check(b, err)
}

// want reads "test:k". The empty string stands for a missing key.
func (b bubble) want(ctx context.Context, want string) {
	b.Helper()
	got, err := b.rdb.Get(ctx, "test:k").Result()
	check(b, err, redis.Nil)
	if got != want {
		b.Errorf("read %q, want %q", got, want)
	}
}

// Neither an overwritten nor a deleted value outlives the bound on a half-open tracking connection, or returns afterwards.
func TestGoRedisBoundedStaleness(t *testing.T) {
	for want, change := range map[string][]string{"new": {"SET", "test:k", "new"}, "": {"DEL", "test:k"}} {
		inBubble(t, func(b bubble) {
			b.route.Freeze(memory.Links)
			b.outside(change[0], change[1:]...)
			b.want(b.Context(), "old")
			time.Sleep(maxStaleness)
			b.want(b.Context(), want)
			b.route.Freeze(memory.None)
			untilHit(b, b.near, func() { b.want(b.Context(), want) })
		})
	}
}

func TestGoRedisFreshAndFence(t *testing.T) {
	inBubble(t, func(b bubble) {
		b.route.DelayLinks(maxStaleness / 10)
		b.outside("SET", "test:k", "fresh")
		b.want(b.Context(), "old")
		b.want(goredis.Fresh(b.Context()), "fresh")
		untilHit(b, b.near, func() { b.want(b.Context(), "fresh") })
		b.outside("SET", "test:k", "fenced")
		b.want(b.Context(), "fresh")
		check(b, b.near.Client().Fence(b.Context()))
		b.want(b.Context(), "fenced")
	})
}

func TestGoRedisNoStaleFill(t *testing.T) {
	inBubble(t, func(b bubble) {
		b.outside("SET", "test:k", "overtaken")
		check(b, b.near.Client().Fence(b.Context()))
		arrived := make(chan struct{})
		signal := sync.OnceFunc(func() { close(arrived) })
		b.route.Observe(func(command []string) {
			if strings.EqualFold(command[0], "GET") {
				signal()
			}
		})
		var reading sync.WaitGroup
		reading.Go(func() { b.want(b.Context(), "overtaken") })
		<-arrived
		synctest.Wait() // the reply is on its way
		b.route.Freeze(memory.Data)
		b.outside("SET", "test:k", "new")
		check(b, b.near.Client().Fence(b.Context()))
		b.route.Freeze(memory.None)
		reading.Wait()
		b.want(b.Context(), "new")
	})
}
