package goredis_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// reads are commands that memory answers, by what they say of fill's keys.
var reads = map[string]func(context.Context, redis.Cmdable) redis.Cmder{
	"get":         func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.Get(ctx, "test:s") },
	"get nothing": func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.Get(ctx, "test:none") },
	"getrange":    func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.GetRange(ctx, "test:s", 1, 3) },
	"strlen":      func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.StrLen(ctx, "test:s") },
	"mget": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.MGet(ctx, "test:s", "test:none", "test:n")
	},
	"bitcount":     func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.BitCount(ctx, "test:s", nil) },
	"bitpos":       func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.BitPos(ctx, "test:s", 1) },
	"getbit":       func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.GetBit(ctx, "test:s", 1) },
	"bitfield_ro":  func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.BitFieldRO(ctx, "test:s", "u8", 0) },
	"type":         func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.Type(ctx, "test:s") },
	"expiretime":   func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ExpireTime(ctx, "test:ends") },
	"pexpiretime":  func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.PExpireTime(ctx, "test:s") },
	"hget":         func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.HGet(ctx, "test:h", "a") },
	"hget nothing": func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.HGet(ctx, "test:h", "none") },
	"hgetall":      func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.HGetAll(ctx, "test:h") },
	"hgetall none": func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.HGetAll(ctx, "test:none") },
	"hmget": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.HMGet(ctx, "test:h", "a", "none", "b")
	},
	"hexists": func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.HExists(ctx, "test:h", "a") },
	"hlen":    func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.HLen(ctx, "test:h") },
	"hkeys":   func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.HKeys(ctx, "test:h") },
	"hvals":   func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.HVals(ctx, "test:h") },
	"llen":    func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.LLen(ctx, "test:l") },
	"lindex":  func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.LIndex(ctx, "test:l", -1) },
	"lrange":  func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.LRange(ctx, "test:l", 0, -1) },
	"lpos": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.LPos(ctx, "test:l", "y", redis.LPosArgs{})
	},
	"lpos count": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.LPosCount(ctx, "test:l", "y", 2, redis.LPosArgs{})
	},
	"scard":             func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.SCard(ctx, "test:set") },
	"sismember":         func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.SIsMember(ctx, "test:set", 2) },
	"smismember":        func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.SMIsMember(ctx, "test:set", "1", "9") },
	"smembers":          func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.SMembers(ctx, "test:set") },
	"smembers as a map": func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.SMembersMap(ctx, "test:set") },
	"zcard":             func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZCard(ctx, "test:z") },
	"zcount":            func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZCount(ctx, "test:z", "-inf", "2") },
	"zscore":            func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZScore(ctx, "test:z", "one") },
	"zmscore":           func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZMScore(ctx, "test:z", "one", "none") },
	"zrank":             func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZRank(ctx, "test:z", "two") },
	"zrank nothing":     func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZRank(ctx, "test:z", "none") },
	"zrange":            func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZRange(ctx, "test:z", 0, -1) },
	"zrange scores": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.ZRangeWithScores(ctx, "test:z", 0, -1)
	},
	"zrevrange scores": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.ZRevRangeWithScores(ctx, "test:z", 0, -1)
	},
	"zrangebyscore": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.ZRangeByScore(ctx, "test:z", &redis.ZRangeBy{Min: "1", Max: "2"})
	},
	"zrangebyscore with scores": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.ZRangeByScoreWithScores(ctx, "test:z", &redis.ZRangeBy{Min: "(1", Max: "+inf", Offset: 1, Count: 1})
	},
	"zrevrangebyscore": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.ZRevRangeByScore(ctx, "test:z", &redis.ZRangeBy{Min: "1", Max: "2"})
	},
	"zrange in reverse": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.ZRangeArgs(ctx, redis.ZRangeArgs{Key: "test:z", Start: 0, Stop: 0, Rev: true})
	},
	"zrange by score": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.ZRangeArgsWithScores(ctx, redis.ZRangeArgs{Key: "test:z", Start: "1", Stop: "2", ByScore: true, Count: 1})
	},
	"zrangebylex": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.ZRangeByLex(ctx, "test:z", &redis.ZRangeBy{Min: "-", Max: "[p"})
	},
	"zrevrangebylex": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.ZRevRangeByLex(ctx, "test:z", &redis.ZRangeBy{Min: "-", Max: "+"})
	},
	"zlexcount": func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZLexCount(ctx, "test:z", "-", "+") },
	"zrevrange": func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZRevRange(ctx, "test:z", 0, -1) },
	"zrevrank":  func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZRevRank(ctx, "test:z", "two") },
	"hstrlen":   func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.HStrLen(ctx, "test:h", "a") },
	"bitpos span": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.BitPosSpan(ctx, "test:s", 1, 2, 9, "bit")
	},
	"lrange nothing":   func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.LRange(ctx, "test:none", 0, -1) },
	"smembers nothing": func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.SMembers(ctx, "test:none") },
	"zscore nothing":   func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.ZScore(ctx, "test:z", "none") },
	"hkeys nothing":    func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.HKeys(ctx, "test:none") },
	"lindex nothing":   func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.LIndex(ctx, "test:l", 99) },
	"zrange nothing": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.ZRangeWithScores(ctx, "test:none", 0, -1)
	},
	"geopos": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.GeoPos(ctx, "test:g", "Palermo", "none")
	},
	"geodist": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.GeoDist(ctx, "test:g", "Palermo", "Catania", "km")
	},
	"geohash": func(ctx context.Context, c redis.Cmdable) redis.Cmder { return c.GeoHash(ctx, "test:g", "Palermo") },
	"geosearch": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.GeoSearch(ctx, "test:g", &redis.GeoSearchQuery{Member: "Palermo", Radius: 500, RadiusUnit: "km", Sort: "ASC"})
	},
	"sort_ro": func(ctx context.Context, c redis.Cmdable) redis.Cmder {
		return c.SortRO(ctx, "test:l", &redis.Sort{Alpha: true})
	},
}

func fill(t testing.TB, c redis.Cmdable) {
	ctx := t.Context()
	for _, cmd := range []redis.Cmder{
		c.Set(ctx, "test:s", "some text", 0), c.Set(ctx, "test:n", 42, 0), c.Set(ctx, "test:ends", "v", time.Hour),
		c.HSet(ctx, "test:h", "a", "1", "b", "2"), c.RPush(ctx, "test:l", "x", "y", "z", "y"), c.SAdd(ctx, "test:set", 1, 2),
		c.ZAdd(ctx, "test:z", redis.Z{Score: 1.5, Member: "one"}, redis.Z{Score: 2, Member: "two"}),
		c.GeoAdd(ctx, "test:g", &redis.GeoLocation{Name: "Palermo", Longitude: 13.361389, Latitude: 38.115556}, &redis.GeoLocation{Name: "Catania", Longitude: 15.087269, Latitude: 37.502669}),
	} {
		check(t, cmd.Err())
	}
}

// text is all that a command says, its error included.
func text(cmd redis.Cmder) string {
	value := reflect.ValueOf(cmd).MethodByName("Val").Call(nil)[0].Interface()
	return fmt.Sprintf("%#v, %v", deref(value), cmd.Err())
}

func deref(value any) any {
	places, ok := value.([]*redis.GeoPos)
	if !ok {
		return value
	}
	all := make([]any, len(places))
	for i, place := range places {
		if place != nil {
			all[i] = *place
		}
	}
	return all
}

// Every read says from memory, and when it fills it, what go-redis says: alone and in a pipeline. An outside write ends what it said.
func TestReads(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	plain := plainClient(t, server)
	fill(t, plain)
	for _, protocol := range []int{2, 3} {
		options := optionsOf(server)
		options.Protocol = protocol
		rdb, near := attached(t, options)
		for name, read := range reads {
			t.Run(fmt.Sprintf("%s, RESP%d", name, protocol), func(t *testing.T) {
				ctx := t.Context()
				expected := text(read(ctx, plain))
				compare := func(how string, cmd redis.Cmder) {
					t.Helper()
					if got := text(cmd); got != expected {
						t.Errorf("%s: %s; go-redis says %s", how, got, expected)
					}
				}
				untilHit(t, near, func() { compare("alone", read(ctx, rdb)) })
				untilHit(t, near, func() {
					var cmd redis.Cmder
					_, err := rdb.Pipelined(ctx, func(p redis.Pipeliner) error { cmd = read(ctx, p); return nil })
					compare("in a pipeline", cmd)
					if fmt.Sprint(err) != fmt.Sprint(cmd.Err()) {
						t.Errorf("the pipeline returns %v, the command %v", err, cmd.Err())
					}
				})
				compare("fresh", read(goredis.Fresh(ctx), rdb))
				compare("from Redis", read(goredis.FromRedis(ctx), rdb))
			})
		}
	}
}

// What the process writes through go-redis it reads, however it was written; and what others write, within the bound.
func TestOwnWrites(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, optionsOf(server))
	ctx := t.Context()
	writes := map[string]func(value string) error{
		"set":   func(value string) error { return rdb.Set(ctx, "test:k", value, 0).Err() },
		"bytes": func(value string) error { return rdb.Do(ctx, "SET", []byte("test:k"), []byte(value)).Err() },
		"pointer": func(value string) error {
			key := "test:k"
			return rdb.Do(ctx, "SET", &key, &value).Err()
		},
		"pipeline": func(value string) error {
			var read *redis.StringCmd
			_, err := rdb.Pipelined(ctx, func(p redis.Pipeliner) error {
				p.Set(ctx, "test:k", value, 0)
				read = p.Get(ctx, "test:k")
				return nil
			})
			if read.Val() != value {
				t.Errorf("a read behind a write in its pipeline: %q, want %q", read.Val(), value)
			}
			return err
		},
		"transaction": func(value string) error {
			_, err := rdb.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Set(ctx, "test:k", value, 0).Err() })
			return err
		},
		"watch": func(value string) error {
			return rdb.Watch(ctx, func(tx *redis.Tx) error {
				_, err := tx.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Set(ctx, "test:k", value, 0).Err() })
				return err
			}, "test:k")
		},
		"connection": func(value string) error {
			connection := rdb.Conn()
			defer connection.Close()
			return connection.Set(ctx, "test:k", value, 0).Err()
		},
		"transaction by hand": func(value string) error {
			connection := rdb.Conn()
			defer connection.Close()
			check(t, connection.Do(ctx, "MULTI").Err())
			check(t, connection.Set(ctx, "test:k", value, 0).Err())
			untilHit(t, near, func() { check(t, rdb.Get(ctx, "test:k").Err()) })
			return connection.Do(ctx, "EXEC").Err()
		},
		"script": func(value string) error {
			return rdb.Eval(ctx, "return redis.call('SET', KEYS[1], ARGV[1])", []string{"test:k"}, value).Err()
		},
		"fresh": func(value string) error {
			server.Do(t, "SET", "test:k", value)
			got, err := rdb.Get(goredis.Fresh(ctx), "test:k").Result()
			if got != value {
				t.Errorf("a fresh read: %q, want %q", got, value)
			}
			return err
		},
	}
	check(t, rdb.Set(ctx, "test:k", "first", 0).Err())
	for name, write := range writes {
		for i := range 50 {
			if i%10 == 0 {
				untilHit(t, near, func() { check(t, rdb.Get(ctx, "test:k").Err()) })
			}
			value := fmt.Sprint(name, i)
			check(t, write(value))
			if got := rdb.Get(ctx, "test:k").Val(); got != value {
				t.Fatalf("%s: read %q after writing %q", name, got, value)
			}
		}
	}
}

// The function of Watch reads what Redis holds, whatever memory does: a value from before WATCH would be written back over a newer one.
func TestTransactionsReadRedis(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, optionsOf(server))
	ctx := t.Context()
	check(t, rdb.Set(ctx, "test:k", "v", 0).Err())
	untilHit(t, near, func() { check(t, rdb.Get(ctx, "test:k").Err()) })
	before := hits(near)
	check(t, rdb.Watch(ctx, func(tx *redis.Tx) error {
		check(t, tx.Get(ctx, "test:k").Err())
		_, err := tx.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Get(ctx, "test:k").Err() })
		return err
	}, "test:k"))
	connection := rdb.Conn()
	defer connection.Close()
	check(t, connection.Select(ctx, 3).Err())
	if err := connection.Get(ctx, "test:k").Err(); !errors.Is(err, redis.Nil) {
		t.Errorf("another database: %v", err)
	}
	if after := hits(near); after != before {
		t.Errorf("memory answered %d reads", after-before)
	}
}

// Each read counts once, as a hit or as a miss, however it comes to its answer.
func TestEachReadCountsOnce(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb := plainClient(t, server)
	near := attachWith(t, rdb, patient) // a read without the tracking connection is neither
	ctx := t.Context()
	fill(t, rdb)
	count := func() uint64 {
		stats := near.Client().Stats().Caches["rueidis"]
		return stats.LocalHits + stats.LocalMisses
	}
	for name, read := range map[string]func(redis.Cmdable){
		"get":     func(c redis.Cmdable) { c.Get(ctx, "test:s") },
		"nothing": func(c redis.Cmdable) { c.Get(ctx, "test:none") },
		"hget":    func(c redis.Cmdable) { c.HGet(ctx, "test:h", "a") },
	} {
		server.Do(t, "FLUSHALL") // so that the first of them misses
		before := count()
		for range 20 {
			read(rdb)
			_, _ = rdb.Pipelined(ctx, func(p redis.Pipeliner) error { read(p); return nil })
		}
		if n := count() - before; n != 40 {
			t.Errorf("%s: 40 reads count as %d", name, n)
		}
	}
}

// What a caller does to a result changes nobody else's.
func TestResultsAreTheCallers(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, optionsOf(server))
	ctx := t.Context()
	fill(t, rdb)
	untilHit(t, near, func() {
		data, err := rdb.Get(ctx, "test:s").Bytes()
		check(t, err)
		if string(data) != "some text" {
			t.Fatalf("read %q", data)
		}
		clear(data)
		var scanned []byte
		check(t, rdb.Get(ctx, "test:s").Scan(&scanned))
		clear(scanned)
		var list [][]byte
		check(t, rdb.LRange(ctx, "test:l", 0, -1).ScanSlice(&list))
		if string(list[0]) != "x" {
			t.Fatalf("read %q", list)
		}
		clear(list[0])
		delete(rdb.HGetAll(ctx, "test:h").Val(), "a")
		var fields struct {
			A int `redis:"a"`
		}
		check(t, rdb.HGetAll(ctx, "test:h").Scan(&fields))
		if fields.A != 1 {
			t.Fatalf("scanned %+v", fields)
		}
	})
}

// Typed caches beside the hook share L1 and the link.
func TestTypedCacheBeside(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, optionsOf(server))
	ctx := t.Context()
	cache, err := nearcache.New(near.Client(), nearcache.Config[string]{Name: "typed", Prefix: "test:", TTL: nearcache.DefaultTTL, Codec: nearcache.String()})
	check(t, err)
	check(t, rdb.Set(ctx, "test:k", "1", 0).Err())
	if value, err := cache.Get(ctx, "k"); value != "1" || err != nil {
		t.Errorf("the typed cache: %q, %v", value, err)
	}
	check(t, rdb.Set(ctx, "test:k", "2", 0).Err())
	if value, err := cache.Get(ctx, "k"); value != "2" || err != nil {
		t.Errorf("the typed cache after a write through go-redis: %q, %v", value, err)
	}
}

// streaming is a provider that pushes new credentials, and has none yet.
type streaming struct{}

func (streaming) Subscribe(auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	return auth.NewBasicCredentials("somebody", "secret"), func() error { return nil }, nil
}

// The memory reads from the client's database, with its credentials, by its dialer.
func TestConnectsAsTheClient(t *testing.T) {
	authority, err := redistest.NewAuthority()
	check(t, err)
	server := redistest.Start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority}})
	server.Do(t, "ACL", "SETUSER", "somebody", "on", ">secret", "~*", "&*", "+@all")
	for name, configure := range map[string]func(*redis.Options){
		"database": func(o *redis.Options) { o.DB = 5 },
		"password": func(o *redis.Options) { o.Username, o.Password = "somebody", "secret" },
		"provider": func(o *redis.Options) {
			o.CredentialsProvider = func() (string, string) { return "somebody", "secret" }
		},
		"provider with a context": func(o *redis.Options) {
			o.CredentialsProviderContext = func(context.Context) (string, string, error) { return "somebody", "secret", nil }
		},
		"provider that streams": func(o *redis.Options) { o.StreamingCredentialsProvider = streaming{} },
		"TLS":                   func(o *redis.Options) { o.Addr, o.TLSConfig = server.TLSAddr(), &tls.Config{RootCAs: authority.Pool()} },
		"unix socket":           func(o *redis.Options) { o.Network, o.Addr = "unix", server.Socket() },
		"RESP2":                 func(o *redis.Options) { o.Protocol = 2 },
		"URL": func(o *redis.Options) {
			parsed, err := redis.ParseURL("redis://somebody:secret@" + server.Addr() + "/3?client_name=shop")
			check(t, err)
			*o = *parsed
		},
		"dialer": func(o *redis.Options) {
			o.Dialer = redis.NewDialer(&redis.Options{DialTimeout: slow})
			address := o.Addr
			dial := o.Dialer
			o.Addr = "no such address"
			o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) { return dial(ctx, network, address) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			options := optionsOf(server)
			configure(options)
			rdb, near := attached(t, options)
			ctx := t.Context()
			check(t, rdb.Set(ctx, "test:"+name, name, 0).Err())
			untilHit(t, near, func() {
				if got := rdb.Get(ctx, "test:"+name).Val(); got != name {
					t.Fatalf("read %q", got)
				}
			})
		})
	}
}

// Who looks for a client by its name, to count its connections or to end them, finds those of go-redis.
func TestConnectionsHaveANameOfTheirOwn(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	options := optionsOf(server)
	options.ClientName = "shop"
	rdb, _ := attached(t, options)
	check(t, rdb.Get(goredis.FromRedis(t.Context()), "test:k").Err(), redis.Nil)
	list, err := server.Command(t.Context(), "CLIENT", "LIST").ToString()
	check(t, err)
	if n := strings.Count(list, "name=shop "); n != 1 {
		t.Errorf("%d connections have the client's name:\n%s", n, list)
	}
	if !strings.Contains(list, "name=nearcache-shop ") {
		t.Errorf("the memory's connections do not tell whose they are:\n%s", list)
	}
}

// failingPipelines is a hook behind which every pipeline fails before it is sent. Its commands have no error of their own.
type failingPipelines struct{ err error }

func (failingPipelines) DialHook(next redis.DialHook) redis.DialHook { return next }

func (failingPipelines) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (f failingPipelines) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(context.Context, []redis.Cmder) error { return f.err }
}

// A pipeline or a transaction that fails as a whole says so, whatever memory has answered of it.
func TestPipelinesFail(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, optionsOf(server))
	ctx := t.Context()
	check(t, rdb.Set(ctx, "test:k", "v", 0).Err())
	untilHit(t, near, func() { check(t, rdb.Get(ctx, "test:k").Err()) })
	for _, failure := range []error{redis.Nil, errors.New("the pipeline is not sent")} {
		rdb := rdb.WithTimeout(time.Second) // with hooks of its own
		_, err := goredis.AttachTo(near.Client(), rdb)
		check(t, err)
		rdb.AddHook(failingPipelines{failure})
		write := func(p redis.Pipeliner) error { return p.Set(ctx, "test:other", "v", 0).Err() }
		if _, err := rdb.TxPipelined(ctx, write); !errors.Is(err, failure) {
			t.Errorf("a transaction: %v, want %v", err, failure)
		}
		if _, err := rdb.Pipelined(ctx, func(p redis.Pipeliner) error {
			p.Get(ctx, "test:k")
			return write(p)
		}); !errors.Is(err, failure) {
			t.Errorf("a pipeline that memory answers in part: %v, want %v", err, failure)
		}
	}
}

func TestRefusals(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	options := optionsOf(server)
	options.ClientSideCacheConfig = &redis.ClientSideCacheConfig{MaxEntries: 10}
	rdb := redis.NewClient(options)
	defer rdb.Close()
	if _, err := goredis.Attach(t.Context(), rdb, "test:"); err == nil || !strings.Contains(err.Error(), "ClientSideCache") {
		t.Errorf("a cache below: %v", err)
	}
	if _, err := goredis.Attach(t.Context(), plainClient(t, server)); err == nil || !strings.Contains(err.Error(), "Prefixes") {
		t.Errorf("no prefix: %v", err)
	}
	options = optionsOf(server)
	options.DB = 3
	other := redis.NewClient(options)
	defer other.Close()
	near := attach(t, plainClient(t, server))
	if _, err := goredis.AttachTo(near.Client(), other); err == nil || !strings.Contains(err.Error(), "SelectDB to 3") {
		t.Errorf("a memory of another database: %v", err)
	}
	for option, replicas := range map[string]*redis.ClusterOptions{"ReadOnly": {ReadOnly: true}, "RouteByLatency": {RouteByLatency: true}, "RouteRandomly": {RouteRandomly: true}} {
		replicas.Addrs = []string{server.Addr()}
		rdb := redis.NewClusterClient(replicas)
		defer rdb.Close()
		_, opens := goredis.Attach(t.Context(), rdb, "test:")
		_, joins := goredis.AttachTo(near.Client(), rdb)
		for _, err := range []error{opens, joins} {
			if err == nil || !strings.Contains(err.Error(), option) {
				t.Errorf("reads from replicas by %s: %v", option, err)
			}
		}
	}
}

// What a pipeline has brought into memory is read afterwards, and a write after the pipeline ends it.
func TestWritesAfterAPipeline(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, _ := attached(t, optionsOf(server))
	ctx := t.Context()
	const keys = 20
	for round := range 100 {
		reads := make([]*redis.StringCmd, keys)
		_, err := rdb.Pipelined(ctx, func(p redis.Pipeliner) error {
			for i := range reads {
				reads[i] = p.Get(ctx, fmt.Sprint("test:", i))
			}
			return nil
		})
		check(t, err, redis.Nil)
		for i, read := range reads {
			key, written := fmt.Sprint("test:", i), fmt.Sprint(round)
			if round > 0 && read.Val() != fmt.Sprint(round-1) {
				t.Fatalf("the pipeline of round %d has read %q", round, read.Val())
			}
			if i%2 == 0 {
				if got := rdb.Get(ctx, key).Val(); got != read.Val() {
					t.Fatalf("after the pipeline %q, in it %q", got, read.Val())
				}
			}
			check(t, rdb.Set(ctx, key, written, 0).Err())
			if got := rdb.Get(ctx, key).Val(); got != written {
				t.Fatalf("read %q after writing %q", got, written)
			}
		}
	}
}

func TestNilClientIsRefused(t *testing.T) {
	rdb := plainClient(t, redistest.Start(t, redistest.Config{}))
	_, attached := goredis.AttachTo(nil, rdb)
	_, hooked := goredis.NewHook(nil)
	for _, err := range []error{attached, hooked} {
		if err == nil || !strings.Contains(err.Error(), "nearcache.Open") {
			t.Errorf("got %v; want an error with the remedy", err)
		}
	}
}
