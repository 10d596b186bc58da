package goredis_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// These benchmarks measure hits. The file stands alone, so a copy also runs in an older commit:
//
//	go test -run none -bench . bench_test.go

const (
	hotKeys   = 256 // a power of two, so that picking a key is cheap
	batchKeys = 20
)

// measureHits reads the keys until L1 holds them all, and then measures the reads. It fails after a miss.
// Each read gets batchKeys keys, and may use fewer.
func measureHits(b *testing.B, read func(ctx context.Context, rdb *redis.Client, keys []string) error) {
	ctx := b.Context()
	rdb, client := benchClients(b)
	keys := make([]string, hotKeys+batchKeys)
	for i := range keys {
		keys[i] = "bench:" + strconv.Itoa(1_000_000+i)
		testutil.Check(b, rdb.Set(ctx, keys[i], strings.Repeat("v", 100), 0).Err())
	}
	misses := func() uint64 { return client.Stats().Caches["rueidis"].LocalMisses }
	testutil.Eventually(b, "every read is a hit", func() bool {
		testutil.Check(b, client.Fence(ctx))
		before := misses()
		for i := range hotKeys {
			testutil.Check(b, read(ctx, rdb, keys[i:][:batchKeys]))
		}
		return misses() == before
	})

	before := misses()
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if err := read(ctx, rdb, keys[i%hotKeys:][:batchKeys]); err != nil {
			b.Fatal(err)
		}
	}
	if n := misses() - before; n > 0 {
		b.Fatalf("%d reads were misses", n)
	}
}

func BenchmarkGet(b *testing.B) {
	measureHits(b, func(ctx context.Context, rdb *redis.Client, keys []string) error {
		return rdb.Get(ctx, keys[0]).Err()
	})
}

func BenchmarkMGet(b *testing.B) {
	measureHits(b, func(ctx context.Context, rdb *redis.Client, keys []string) error {
		return rdb.MGet(ctx, keys...).Err()
	})
}

// BenchmarkGetFloor measures what go-redis itself spends on a Get that a hook answers.
func BenchmarkGetFloor(b *testing.B) {
	ctx := b.Context()
	rdb := redis.NewClient(&redis.Options{Addr: redistest.Start(b, redistest.Config{}).Addr()})
	defer rdb.Close()
	rdb.AddHook(emptyAnswers{})
	key := "bench:" + strconv.Itoa(1_000_000)
	b.ReportAllocs()
	for b.Loop() {
		if err := rdb.Get(ctx, key).Err(); err != nil {
			b.Fatal(err)
		}
	}
}

// emptyAnswers is a hook that answers each single command, and does nothing else.
type emptyAnswers struct{}

func (emptyAnswers) DialHook(next redis.DialHook) redis.DialHook { return next }

func (emptyAnswers) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(context.Context, redis.Cmder) error { return nil }
}

func (emptyAnswers) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// benchClients returns clients whose hits go on while a busy machine delays the heartbeats.
func benchClients(b *testing.B) (*redis.Client, *nearcache.Client) {
	server := redistest.Start(b, redistest.Config{})
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	b.Cleanup(func() { _ = rdb.Close() })
	client, err := nearcache.Open(b.Context(), nearcache.Options{
		Redis:         server.ClientOption(),
		Prefixes:      []string{"bench:"},
		MaxStaleness:  time.Minute,
		RemoteTimeout: time.Minute,
	})
	testutil.Check(b, err)
	b.Cleanup(func() { testutil.Check(b, client.Close(context.Background())) })
	_, err = goredis.AttachTo(client, rdb)
	testutil.Check(b, err)
	return rdb, client
}
