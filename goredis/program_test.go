package goredis_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

type person struct {
	Name   string    `redis:"name"`
	Age    int       `redis:"age"`
	Born   time.Time `redis:"born"`
	Active bool      `redis:"active"`
	Weight float64   `redis:"weight"`
}

// Replies from memory scan into structs, slices and numbers as those of Redis do.
func TestScan(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, optionsOf(server))
	ctx := t.Context()
	ada := person{"Ada", 36, time.Date(1815, 12, 10, 0, 0, 0, 0, time.UTC), true, 50.5}
	check(t, rdb.HSet(ctx, "test:ada", ada).Err())
	check(t, rdb.MSet(ctx, "test:name", "Ada", "test:age", 36).Err())
	check(t, rdb.RPush(ctx, "test:list", 1, 2, 3).Err())
	type pair struct {
		Name string `redis:"test:name"`
		Age  int    `redis:"test:age"`
	}
	for name, scan := range map[string]struct {
		scan func() (any, error)
		want any
	}{
		"HGETALL": {func() (any, error) { var p person; err := rdb.HGetAll(ctx, "test:ada").Scan(&p); return p, err }, ada},
		"HMGET": {func() (any, error) {
			var p person
			err := rdb.HMGet(ctx, "test:ada", "name", "none", "age").Scan(&p)
			return p, err
		}, person{Name: "Ada", Age: 36}},
		"MGET": {func() (any, error) {
			var p pair
			err := rdb.MGet(ctx, "test:name", "test:none", "test:age").Scan(&p)
			return p, err
		}, pair{"Ada", 36}},
		"GET": {func() (any, error) { var n int; err := rdb.Get(ctx, "test:age").Scan(&n); return n, err }, 36},
		"LRANGE": {func() (any, error) {
			var l []int
			err := rdb.LRange(ctx, "test:list", 0, -1).ScanSlice(&l)
			return l, err
		}, []int{1, 2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			untilHit(t, near, func() {
				if got, err := scan.scan(); err != nil || !reflect.DeepEqual(got, scan.want) {
					t.Fatalf("%+v, %v", got, err)
				}
			})
		})
	}
}

// Batches that go-redis makes by itself are answered like pipelines. A missing key is the matter of its own command.
func TestAutoPipelines(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, optionsOf(server))
	ctx := t.Context()
	for name, start := range map[string]func() (*redis.AutoPipeliner, error){"blocking": rdb.AutoPipeline, "deferred": rdb.AsyncAutoPipeline} {
		t.Run(name, func(t *testing.T) {
			auto, err := start()
			check(t, err)
			defer auto.Close()
			for _, value := range []string{"a", "b"} {
				check(t, auto.Set(ctx, "test:k", value, 0).Err())
				untilHit(t, near, func() {
					there, missing := auto.Get(ctx, "test:k"), auto.Get(ctx, "test:none")
					if got, err := there.Result(); got != value || err != nil {
						t.Fatalf("read %q, %v, want %q", got, err, value)
					}
					if err := missing.Err(); !errors.Is(err, redis.Nil) {
						t.Fatalf("a missing key: %v", err)
					}
				})
			}
		})
	}
}

// With FullDuplex, go-redis has sent a command before hooks see it, and gives it the answer itself. Memory learns of writes.
func TestFullDuplex(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, optionsOf(server))
	ctx := t.Context()
	auto, err := rdb.AutoPipelineWithOptions(&redis.AutoPipelineOptions{FullDuplex: true, MaxConcurrentBatches: 1})
	check(t, err)
	defer auto.Close()
	for i := range 100 {
		value := fmt.Sprint(i)
		check(t, auto.Set(ctx, "test:k", value, 0).Err())
		if got := rdb.Get(ctx, "test:k").Val(); got != value {
			t.Fatalf("read %q after writing %q", got, value)
		}
		untilHit(t, near, func() { check(t, rdb.Get(ctx, "test:k").Err()) })
		before := hits(near)
		if got, err := auto.Get(ctx, "test:k").Result(); got != value || err != nil {
			t.Fatalf("read %q, %v, want %q", got, err, value)
		}
		if hits(near) != before {
			t.Fatal("memory has answered a command that was sent")
		}
	}
}

// counting is a hook that counts commands.
type counting struct{ commands atomic.Int64 }

func (*counting) DialHook(next redis.DialHook) redis.DialHook { return next }

func (c *counting) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		c.commands.Add(1)
		return next(ctx, cmd)
	}
}

func (*counting) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// Hooks, such as those of traces, see every command, whether they were added before or after Attach.
func TestOtherHooks(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb := plainClient(t, server)
	var before, after counting
	rdb.AddHook(&before)
	near := attachWith(t, rdb, patient) // a miss may open a connection, whose commands the hooks would count
	rdb.AddHook(&after)
	ctx := t.Context()
	check(t, rdb.Set(ctx, "test:k", "v", 0).Err())
	hold(t, near, rdb, "test:k")
	every, sent := before.commands.Load(), after.commands.Load()
	check(t, rdb.Get(ctx, "test:k").Err())
	check(t, rdb.Set(ctx, "test:k", "w", 0).Err())
	if every, sent = before.commands.Load()-every, after.commands.Load()-sent; every != 2 || sent != 2 {
		t.Errorf("of a hit and a write, the hook before saw %d and the one after %d", every, sent)
	}
}

// A client that WithTimeout returns can share the memory of the one that it is made from.
func TestWithTimeout(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, optionsOf(server))
	ctx := t.Context()
	clone := rdb.WithTimeout(time.Minute)
	beside, err := goredis.AttachTo(near.Client(), clone)
	check(t, err)
	for i := range 100 {
		value := fmt.Sprint(i)
		check(t, clone.Set(ctx, "test:k", value, 0).Err())
		if got := rdb.Get(ctx, "test:k").Val(); got != value {
			t.Fatalf("read %q after writing %q", got, value)
		}
		untilHit(t, near, func() { check(t, clone.Get(ctx, "test:k").Err()) })
	}
	check(t, beside.Close(ctx))
	untilHit(t, near, func() { check(t, rdb.Get(ctx, "test:k").Err()) })
}

// A read whose context has ended fails, as it does without memory.
func TestEndedContext(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, optionsOf(server))
	ctx := t.Context()
	check(t, rdb.Set(ctx, "test:k", "v", 0).Err())
	ended, end := context.WithCancel(ctx)
	end()
	for name, read := range map[string]func(ctx context.Context) error{
		"get":    func(ctx context.Context) error { return rdb.Get(ctx, "test:k").Err() },
		"strlen": func(ctx context.Context) error { return rdb.StrLen(ctx, "test:k").Err() },
		"pipeline": func(ctx context.Context) error {
			cmds, err := rdb.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Get(ctx, "test:k").Err() })
			if err != nil && !errors.Is(cmds[0].Err(), err) {
				t.Errorf("the pipeline: %v, its command: %v", err, cmds[0].Err())
			}
			return err
		},
	} {
		untilHit(t, near, func() { check(t, read(ctx)) })
		if err := read(ended); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v, want the error of the context", name, err)
		}
	}
}

// With ContextTimeoutEnabled, a miss that the server does not answer ends with its context.
func TestDeadline(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	ctx := t.Context()
	var clients []*redis.Client
	for range 10 {
		options := optionsOf(server)
		options.ContextTimeoutEnabled = true
		rdb, near := attached(t, options)
		check(t, rdb.Set(ctx, "test:k", "v", 0).Err())
		untilHit(t, near, func() { check(t, rdb.Get(ctx, "test:k").Err()) })
		clients = append(clients, rdb)
	}
	check(t, server.Pause())
	defer server.Kill()
	for _, rdb := range clients {
		testutil.FasterThan(t, time.Second, "a read with a deadline", func() {
			short, end := context.WithTimeout(ctx, 50*time.Millisecond)
			defer end()
			if err := rdb.Get(short, "test:other").Err(); !os.IsTimeout(err) {
				t.Fatal(err)
			}
		})
	}
}

// tenant is a hook that puts a prefix before the key of each GET.
type tenant string

func (tenant) DialHook(next redis.DialHook) redis.DialHook { return next }

func (p tenant) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		p.rename(cmd)
		return next(ctx, cmd)
	}
}

func (p tenant) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			p.rename(cmd)
		}
		return next(ctx, cmds)
	}
}

func (p tenant) rename(cmd redis.Cmder) {
	if args := cmd.Args(); cmd.Name() == "get" {
		args[1] = string(p) + args[1].(string)
	}
}

// A hook that is there before Attach sees a read once, also if the read fails: what it does to the key must not be done twice.
func TestHooksSeeAFailedReadOnce(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "HSET", "test:h", "field", "value")
	rdb := plainClient(t, server)
	rdb.AddHook(tenant("test:"))
	attach(t, rdb)
	ctx := t.Context()
	for _, when := range []string{"the last hook is the memory's", "a hook came later"} {
		for name, read := range map[string]func() error{
			"a read": func() error { return rdb.Get(ctx, "h").Err() },
			"Fresh":  func() error { return rdb.Get(goredis.Fresh(ctx), "h").Err() },
			"pipeline": func() error {
				_, err := rdb.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Get(ctx, "h").Err() })
				return err
			},
		} {
			if err := read(); !redis.HasErrorPrefix(err, "WRONGTYPE") {
				t.Errorf("%s, %s: GET of a hash: %v", when, name, err)
			}
		}
		rdb.AddHook(&counting{})
	}
}

// A go-redis client may be closed before its memory. Nothing stays behind.
func TestClosedFirst(t *testing.T) {
	t.Parallel()
	sentinel := redistest.StartSentinel(t, redistest.SentinelConfig{})
	for name, rdb := range map[string]*redis.Client{
		"one server": redis.NewClient(optionsOf(redistest.Start(t, redistest.Config{}))),
		"sentinels":  redis.NewFailoverClient(&redis.FailoverOptions{MasterName: redistest.SentinelMaster, SentinelAddrs: sentinel.Addresses()}),
	} {
		t.Run(name, func(t *testing.T) {
			near := attach(t, rdb)
			check(t, rdb.Set(t.Context(), "test:k", "v", 0).Err())
			check(t, rdb.Close())
			check(t, near.Close(t.Context()))
			if err := rdb.Get(t.Context(), "test:k").Err(); !errors.Is(err, redis.ErrClosed) {
				t.Errorf("a read after both are closed: %v", err)
			}
		})
	}
}
