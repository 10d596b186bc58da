package redis_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	. "github.com/bsm/ginkgo/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
)

// This file joins go-redis's own tests in scripts/test-go-redis, which makes them call newClient and its like in place of redis.NewClient.

func newClient(options *redis.Options) *redis.Client { return attached(redis.NewClient(options)) }

func newFailoverClient(options *redis.FailoverOptions) *redis.Client {
	return attached(redis.NewFailoverClient(options))
}

func newClusterClient(options *redis.ClusterOptions) *redis.ClusterClient {
	return attached(redis.NewClusterClient(options))
}

func newRing(options *redis.RingOptions) *redis.Ring { return attached(redis.NewRing(options)) }

// attaching is set when the tests begin. Clients that are made before have nobody to end their memory.
var attaching bool

var _ = ReportBeforeSuite(func(Report) { attaching = os.Getenv("NEARCACHE_ATTACH") == "1" })

var attachments, hits atomic.Int64

// attached makes a client repeat its reads, so that memory gets to answer. With NEARCACHE_ATTACH=1 it has a memory.
func attached[C redis.UniversalClient](rdb C) C {
	rdb.AddHook(repeat{})
	if !attaching {
		return rdb
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	near, err := goredis.Attach(ctx, rdb, nearcache.AllKeys)
	if err != nil {
		record("refused", err.Error()) // such as a client of a server that is not there
		return rdb
	}
	attachments.Add(1)
	DeferCleanup(func() {
		for _, client := range near.Clients() {
			hits.Add(int64(client.Stats().Caches["rueidis"].LocalHits))
		}
		_ = near.Close(context.Background())
	})
	return rdb
}

// repeat is a hook that sends again what only reads.
type repeat struct{}

const again = 2

var reads = func() map[string]bool {
	all := make(map[string]bool)
	for name := range strings.FieldsSeq(`bitcount bitfield_ro bitpos expiretime geodist geohash geopos georadius_ro georadiusbymember_ro geosearch get getbit
		getrange hexists hget hgetall hkeys hlen hmget hstrlen hvals json.arrindex json.arrlen json.get json.mget json.objkeys json.objlen json.strlen json.type
		lindex llen lpos lrange mget pexpiretime scard sismember smembers smismember sort_ro strlen type zcard zcount zlexcount zmscore zrange
		zrangebylex zrangebyscore zrank zrevrange zrevrangebylex zrevrangebyscore zrevrank zscore`) {
		all[name] = true
	}
	return all
}()

func (repeat) DialHook(next redis.DialHook) redis.DialHook { return next }

func (repeat) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if reads[strings.ToLower(cmd.Name())] {
			for range again {
				err := next(ctx, cmd)
				if redis.HasErrorPrefix(err, "MOVED") { // a repetition would race the reload of the slot map
					return err
				}
			}
		}
		return next(ctx, cmd)
	}
}

func (repeat) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			if !reads[strings.ToLower(cmd.Name())] {
				return next(ctx, cmds)
			}
		}
		for range again {
			_ = next(ctx, cmds)
		}
		return next(ctx, cmds)
	}
}

var report = func() *os.File {
	file, err := os.Create(os.Getenv("NEARCACHE_REPORT"))
	if err != nil {
		panic(err)
	}
	return file
}()

func record(words ...string) {
	fmt.Fprintln(report, strings.ReplaceAll(strings.Join(words, "\t"), "\n", " "))
}

var _ = ReportAfterEach(func(spec SpecReport) {
	if spec.State.String() != "skipped" {
		record("spec", spec.FullText(), spec.State.String(), spec.FailureMessage())
	}
})

func TestMain(m *testing.M) {
	code := m.Run()
	record("total", fmt.Sprint(attachments.Load()), fmt.Sprint(hits.Load()))
	os.Exit(code)
}
