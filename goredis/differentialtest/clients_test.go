package differentialtest_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/nearcachetest"
	"github.com/go-nearcache/nearcache/tracking"
)

// A path is how a client sends commands.
type path string

const (
	single      path = "single"
	uncached    path = "uncached"
	pipeline    path = "pipeline"
	transaction path = "transaction"
)

// Replies are compared as text.
const (
	nilReply   = "(nil)"
	errorReply = "(error) "
)

// slow is the timeout of all clients, so that a busy machine does not look like an outage.
const slow = time.Minute

// ttlUnit is coarse enough that both servers report the same TTL. The commands set multiples of it.
const ttlUnit = 10000 * time.Second

// A driver sends commands through one client library.
type driver interface {
	send(ctx context.Context, t *testing.T, via path, commands []command) (replies []string)
}

type cachedClient struct {
	driver
	client *nearcache.Client
	faults *nearcachetest.Faults // nil if the tracking connection cannot be stalled
}

func (c cachedClient) fence(t *testing.T) {
	testutil.Eventually(t, "a fence", func() bool { return c.client.Fence(t.Context()) == nil })
}

func (c cachedClient) hits() uint64 { return c.client.Stats().Caches["rueidis"].LocalHits }

// A setup is one way to add the cache to a program.
type setup struct {
	name    string
	cluster bool
	plain   func(*testing.T, *redistest.Server) driver
	cached  func(*testing.T, *redistest.Server) cachedClient
}

var setups = []setup{
	{name: "Attach", plain: plainGoRedis(3), cached: func(t *testing.T, server *redistest.Server) cachedClient {
		rdb := newGoRedis(server, 3)
		t.Cleanup(func() { _ = rdb.Close() })
		var near *goredis.Near
		var err error
		testutil.Eventually(t, "Redis answers within the default timeouts", func() bool {
			near, err = goredis.Attach(t.Context(), rdb, "test:")
			return !errors.Is(err, tracking.ErrLinkDown)
		})
		testutil.Check(t, err)
		t.Cleanup(func() { testutil.Check(t, near.Close(context.Background())) })
		return cachedClient{driver: goRedisDriver{rdb}, client: near.Client()}
	}},
	{name: "AttachTo", plain: plainGoRedis(3), cached: stallableGoRedis(3, "test:")},
	{name: "RESP2", plain: plainGoRedis(2), cached: stallableGoRedis(2, "test:")},
	{name: "AllKeys", plain: plainGoRedis(3), cached: stallableGoRedis(3, nearcache.AllKeys)},
	{name: "cluster", cluster: true, plain: plainGoRedis(3), cached: func(t *testing.T, server *redistest.Server) cachedClient {
		return attachStallable(t, redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{server.Alias()}, ReadTimeout: slow}), "test:")
	}},
	{name: "rueidis", plain: plainRueidis, cached: func(t *testing.T, server *redistest.Server) cachedClient {
		client, faults := openStallable(t, nearcache.Options{Redis: server.ClientOption(), Prefixes: []string{"test:"}})
		wrapped, err := client.Rueidis()
		testutil.Check(t, err)
		return cachedClient{rueidisDriver{wrapped}, client, faults}
	}},
}

// startServer returns the server that has all keys of the test.
func (s setup) startServer(t *testing.T) *redistest.Server {
	if !s.cluster {
		return redistest.Start(t, redistest.Config{})
	}
	owner, err := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1}).Owner(t.Context(), tracking.Slot("t"))
	testutil.Check(t, err)
	return owner
}

// openStallable opens a client that serves from L1 however long the test stalls its tracking connection.
func openStallable(t *testing.T, options nearcache.Options) (*nearcache.Client, *nearcachetest.Faults) {
	faults := nearcachetest.NewFaults(t)
	options.Redis.DialCtxFn, options.MaxStaleness, options.RemoteTimeout = faults.Dial, 10*time.Minute, slow
	client, err := nearcache.Open(t.Context(), options)
	testutil.Check(t, err)
	t.Cleanup(func() { testutil.Check(t, client.Close(context.Background())) })
	return client, faults
}

func attachStallable(t *testing.T, rdb redis.UniversalClient, prefix string) cachedClient {
	t.Cleanup(func() { _ = rdb.Close() })
	options, err := goredis.Options(rdb)
	testutil.Check(t, err)
	options.Prefixes = []string{prefix}
	client, faults := openStallable(t, options)
	_, err = goredis.AttachTo(client, rdb)
	testutil.Check(t, err)
	return cachedClient{goRedisDriver{rdb}, client, faults}
}

func newGoRedis(server *redistest.Server, protocol int) *redis.Client {
	return redis.NewClient(&redis.Options{Addr: server.Alias(), Protocol: protocol, ReadTimeout: slow})
}

func stallableGoRedis(protocol int, prefix string) func(*testing.T, *redistest.Server) cachedClient {
	return func(t *testing.T, server *redistest.Server) cachedClient {
		return attachStallable(t, newGoRedis(server, protocol), prefix)
	}
}

func plainGoRedis(protocol int) func(*testing.T, *redistest.Server) driver {
	return func(t *testing.T, server *redistest.Server) driver {
		rdb := newGoRedis(server, protocol)
		t.Cleanup(func() { _ = rdb.Close() })
		return goRedisDriver{rdb}
	}
}

type goRedisDriver struct{ rdb redis.UniversalClient }

func (g goRedisDriver) send(ctx context.Context, t *testing.T, via path, commands []command) []string {
	cmds := lists.Map(commands, func(c command) redis.Cmder { return typedCmd(ctx, c) })
	var err error
	switch via {
	case single:
		err = g.rdb.Process(ctx, cmds[0])
	case uncached:
		err = g.rdb.Process(goredis.FromRedis(ctx), cmds[0])
	default:
		pipe := map[path]func() redis.Pipeliner{pipeline: g.rdb.Pipeline, transaction: g.rdb.TxPipeline}[via]()
		testutil.Check(t, pipe.BatchProcess(ctx, cmds...))
		_, err = pipe.Exec(ctx)
	}
	var first error
	if i := slices.IndexFunc(cmds, func(cmd redis.Cmder) bool { return cmd.Err() != nil }); i >= 0 {
		first = cmds[i].Err()
	}
	if fmt.Sprint(err) != fmt.Sprint(first) {
		t.Errorf("%s %q returned %v, and its first failed command has %v", via, commands, err, first)
	}
	return lists.Map(cmds, func(cmd redis.Cmder) string {
		ttl, isTTL := cmd.(*redis.DurationCmd)
		switch {
		case errors.Is(cmd.Err(), redis.Nil):
			return nilReply
		case cmd.Err() != nil:
			return fmt.Sprintf("%s%T %[2]v", errorReply, cmd.Err())
		case isTTL && ttl.Val() > 0:
			return ttl.Val().Round(ttlUnit).String()
		}
		return fmt.Sprintf("%#v", reflect.ValueOf(cmd).MethodByName("Val").Call(nil)[0].Interface())
	})
}

// typedCmd returns the type that go-redis's method for the command returns. Writes use the generic one.
func typedCmd(ctx context.Context, c command) redis.Cmder {
	args := lists.Map(c, func(word string) any { return word })
	args[0] = strings.ToLower(c[0])
	switch c[0] {
	case "GET", "GETRANGE", "HGET", "LINDEX":
		return redis.NewStringCmd(ctx, args...)
	case "MGET", "HMGET":
		return redis.NewSliceCmd(ctx, args...)
	case "STRLEN", "BITCOUNT", "EXISTS", "HLEN", "LLEN", "SCARD", "ZRANK", "ZCARD":
		return redis.NewIntCmd(ctx, args...)
	case "HEXISTS", "SISMEMBER":
		return redis.NewBoolCmd(ctx, args...)
	case "HKEYS", "LRANGE", "SMEMBERS", "ZRANGE":
		return redis.NewStringSliceCmd(ctx, args...)
	case "HGETALL":
		return redis.NewMapStringStringCmd(ctx, args...)
	case "ZSCORE":
		return redis.NewFloatCmd(ctx, args...)
	case "TYPE":
		return redis.NewStatusCmd(ctx, args...)
	case "TTL":
		return redis.NewDurationCmd(ctx, time.Second, args...)
	}
	return redis.NewCmd(ctx, args...)
}

func plainRueidis(t *testing.T, server *redistest.Server) driver {
	option := server.ClientOption()
	option.DisableCache = true
	client, err := rueidis.NewClient(option)
	testutil.Check(t, err)
	t.Cleanup(client.Close)
	return rueidisDriver{client}
}

type rueidisDriver struct{ client rueidis.Client }

func (r rueidisDriver) build(c command) rueidis.Completed {
	switch key := slices.IndexFunc(c, isKey); {
	case c[0] == "MGET":
		return r.client.B().Mget().Key(c[1:]...).Build()
	case c.readIndex() >= 0:
		return r.client.B().Arbitrary(c[0]).Keys(c[1]).Args(c[2:]...).ReadOnly()
	case key > 0:
		return r.client.B().Arbitrary(c[:key]...).Keys(c[key]).Args(c[key+1:]...).Build()
	}
	return r.client.B().Arbitrary(c...).Build()
}

func (r rueidisDriver) cacheable(c command) rueidis.CacheableTTL {
	if c[0] == "MGET" {
		return rueidis.CT(r.client.B().Mget().Key(c[1:]...).Cache(), time.Hour)
	}
	return rueidis.CT(rueidis.Cacheable(r.build(c)), time.Hour)
}

func (r rueidisDriver) send(ctx context.Context, t *testing.T, via path, commands []command) []string {
	onlyReads := !slices.ContainsFunc(commands, func(c command) bool { return c.readIndex() < 0 })
	var results []rueidis.RedisResult
	switch {
	case via == single && onlyReads:
		read := r.cacheable(commands[0])
		results = append(results, r.client.DoCache(ctx, read.Cmd, read.TTL))
	case via == single || via == uncached:
		results = append(results, r.client.Do(ctx, r.build(commands[0])))
	case via == pipeline && onlyReads:
		results = r.client.DoMultiCache(ctx, lists.Map(commands, r.cacheable)...)
	case via == pipeline:
		results = r.client.DoMulti(ctx, lists.Map(commands, r.build)...)
	default:
		queued := r.client.DoMulti(ctx, lists.Map(slices.Concat(parse("MULTI"), commands, parse("EXEC")), r.build)...)
		messages, err := queued[len(queued)-1].ToArray()
		testutil.Check(t, err)
		results = lists.Map(messages, func(m rueidis.RedisMessage) rueidis.RedisResult { return rueidis.NewResult(m, nil) })
	}
	replies := make([]string, len(results))
	for i, result := range results {
		value, err := result.ToAny()
		switch seconds, _ := value.(int64); {
		case rueidis.IsRedisNil(err):
			replies[i] = nilReply
		case err != nil:
			replies[i] = errorReply + err.Error()
		case commands[i][0] == "TTL" && seconds > 0:
			replies[i] = (time.Duration(seconds) * time.Second).Round(ttlUnit).String()
		default:
			replies[i] = fmt.Sprintf("%#v", value)
		}
	}
	return replies
}
