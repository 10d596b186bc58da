package goredis_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

type tenantKey struct{}

// perCall is a hook that renames the keys of single commands, by their context.
type perCall struct{ counting }

func (*perCall) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if name, ok := ctx.Value(tenantKey{}).(string); ok && cmd.Name() == "get" {
			cmd.Args()[1] = cmd.Args()[1].(string) + name
		}
		return next(ctx, cmd)
	}
}

func TestLaterHookStaysAboveTheCache(t *testing.T) {
	inBubble(t, func(b bubble) {
		b.outside("MSET", "test:k:a", "a", "test:k:b", "b")
		for _, hook := range []redis.Hook{&perCall{}, &counting{}, &counting{}} {
			b.rdb.AddHook(hook)
			for _, name := range []string{"a", "b"} {
				untilHit(b, b.near, func() { b.want(context.WithValue(b.Context(), tenantKey{}, ":"+name), name) })
			}
		}
	})
}

func TestTwoCachesOnOneClient(t *testing.T) {
	inBubble(t, func(b bubble) {
		second, err := goredis.Attach(b.Context(), b.rdb, "second:")
		check(b, err)
		defer second.Close(b.Context())
		for range 2 {
			untilHit(b, b.near, func() { b.want(b.Context(), "old") })
			untilHit(b, second, func() { check(b, b.rdb.Get(b.Context(), "second:k").Err(), redis.Nil) })
			b.rdb.AddHook(&perCall{})
		}
	})
}

// A hung server costs a miss what it costs the client alone, however late the tracking connection is.
func TestHungServerCostsOneTimeout(t *testing.T) {
	inBubble(t, func(b bubble) {
		const timeout = 100 * time.Millisecond
		options := b.options()
		options.MaxRetries, options.ReadTimeout = -1, time.Minute
		rdb := redis.NewClient(options)
		defer rdb.Close()
		clone := rdb.WithTimeout(timeout)
		_, err := goredis.AttachTo(b.near.Client(), clone)
		check(b, err)
		b.route.Freeze(memory.All)
		defer b.route.Freeze(memory.None)
		for _, key := range []string{"test:other", "test:k"} {
			began := time.Now()
			if err := clone.Get(b.Context(), key).Err(); err == nil || time.Since(began) > timeout*3/2 {
				b.Errorf("%s after %v: %v", key, time.Since(began), err)
			}
			time.Sleep(maxStaleness - timeout) // the entry of test:k is now too old, and the connection not yet given up
		}
	})
}

// A new connection hangs, as it does without DNS. The client's one connection is idle.
func TestMissWaitsForNoDial(t *testing.T) {
	for name, ctxOf := range map[string]func(context.Context) context.Context{
		"a fill": func(ctx context.Context) context.Context { return ctx },
		"Fresh":  goredis.Fresh,
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				var hangs atomic.Bool
				options := b.options()
				dial := options.Dialer
				options.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
					if hangs.Load() {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					return dial(ctx, network, address)
				}
				rdb, near := attached(b, options)
				check(b, rdb.Ping(b.Context()).Err())
				hangs.Store(true)
				began := time.Now()
				check(b, rdb.Get(ctxOf(b.Context()), "test:k").Err())
				if took := time.Since(began); took > 5*time.Millisecond {
					b.Errorf("the miss took %v", took)
				}
				check(b, rdb.Get(b.Context(), "test:k").Err())
				if hits(near) != 1 {
					b.Error("the miss has not filled L1")
				}
			})
		})
	}
}

type breaker struct{ err error }

func (b breaker) Allow() error     { return b.err }
func (breaker) ReportResult(error) {}

func TestLimiterStopsMisses(t *testing.T) {
	inBubble(t, func(b bubble) {
		options, open := b.options(), errors.New("the breaker is open")
		options.Limiter = breaker{open}
		rdb, _ := attached(b, options)
		if err := rdb.Get(b.Context(), "test:k").Err(); !errors.Is(err, open) {
			b.Errorf("got %v", err)
		}
	})
}

func TestMissSpeaksTheClientsProtocol(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "ZADD", "test:z", "1", "a")
	options := optionsOf(server)
	options.Protocol = 2
	rdb, near := attached(t, options)
	untilHit(t, near, func() {
		cmd := redis.NewStringSliceCmd(t.Context(), "zrange", "test:z", 0, -1, "withscores")
		if check(t, rdb.Process(t.Context(), cmd)); !slices.Equal(cmd.Val(), []string{"a", "1"}) {
			t.Fatalf("read %q", cmd.Val())
		}
	})
}

func TestAnotherDatabase(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	ctx := t.Context()
	options := optionsOf(server)
	options.OnConnect = func(ctx context.Context, conn *redis.Conn) error { return conn.Select(ctx, 3).Err() }
	selecting := redis.NewClient(options)
	defer selecting.Close()
	testutil.Eventually(t, "Redis answers within the timeouts of Attach", func() bool {
		began := time.Now()
		near, err := goredis.Attach(ctx, selecting, "test:")
		if err == nil {
			check(t, near.Close(ctx))
		} else if strings.Contains(err.Error(), "set DB instead") {
			return true
		}
		if time.Since(began) < time.Second { // no timeout explains it
			t.Fatalf("OnConnect selects a database: %v", err)
		}
		return false
	})
	check(t, selecting.Set(ctx, "test:k", "of database 3", 0).Err())

	// A connection returns to the pool with another database. What it reads must not reach other clients of the cache.
	options = optionsOf(server)
	options.PoolSize, options.PipelinePoolSize = 1, -1
	rdb, near := attached(t, options)
	conn := rdb.Conn()
	check(t, errors.Join(conn.Select(ctx, 3).Err(), conn.Close()))
	check(t, rdb.Get(ctx, "test:k").Err(), redis.Nil)
	other := plainClient(t, server)
	_, err := goredis.AttachTo(near.Client(), other)
	check(t, err)
	if got, err := other.Get(ctx, "test:k").Result(); !errors.Is(err, redis.Nil) {
		t.Errorf("database 0 has %q, %v", got, err)
	}
}

func TestNewHook(t *testing.T) {
	server, elsewhere := redistest.Start(t, redistest.Config{}), redistest.Start(t, redistest.Config{})
	ctx := t.Context()
	server.Do(t, "SET", "test:k", "tracked")
	elsewhere.Do(t, "SET", "test:k", "elsewhere")
	var warnings atomic.Int64
	logger := slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if strings.Contains(a.Value.String(), "hook does not cache") {
			warnings.Add(1)
		}
		return a
	}}))
	near := attachWith(t, plainClient(t, server), nearcache.Options{Logger: logger, RemoteTimeout: slow})
	hooked := func(server *redistest.Server, database int) *redis.Client {
		options := optionsOf(server)
		options.DB = database
		rdb := redis.NewClient(options)
		t.Cleanup(func() { _ = rdb.Close() })
		hook, err := goredis.NewHook(near.Client())
		check(t, err)
		rdb.AddHook(hook)
		return rdb
	}
	rdb := hooked(server, 0)
	hold(t, near, rdb, "test:k")
	followed := hooked(server, 0)
	followed.AddHook(tenant("renamed:"))
	before := hits(near)
	for client, want := range map[*redis.Client]string{hooked(elsewhere, 0): "elsewhere", hooked(server, 3): "", followed: ""} {
		for range 3 {
			if got := client.Get(ctx, "test:k").Val(); got != want {
				t.Errorf("%v read %q, want %q", client, got, want)
			}
		}
	}
	if hits(near) != before || warnings.Load() != 3 {
		t.Errorf("%d hits and %d warnings, want 0 and 3", hits(near)-before, warnings.Load())
	}
	check(t, rdb.Set(ctx, "test:k", "written", 0).Err())
	if got := rdb.Get(ctx, "test:k").Val(); got != "written" {
		t.Errorf("read %q after a write", got)
	}
}

func TestPrefixWrittenAsPattern(t *testing.T) {
	inBubble(t, func(b bubble) {
		b.rdb = redis.NewClient(b.options())
		defer b.rdb.Close()
		for _, pattern := range []string{"*", "test:*:name"} {
			if _, err := goredis.Attach(b.Context(), b.rdb, pattern); err == nil || !strings.Contains(err.Error(), "AllKeys") {
				b.Errorf("%q: %v", pattern, err)
			}
		}
		near, err := goredis.Attach(b.Context(), b.rdb, "test:*", "test:nested:")
		check(b, err)
		defer near.Close(b.Context())
		untilHit(b, near, func() { b.want(b.Context(), "old") })
	})
}
