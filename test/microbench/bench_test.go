package microbench_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// These benchmarks measure each kind of hit and of miss. The file stands alone, so a copy runs in another commit too:
//
//	go test -run none -bench . bench_test.go

const (
	hotKeys   = 256 // a power of two, so that picking a key is cheap
	batchKeys = 20
)

type benchItem struct {
	Name  string
	Price int64
}

func loadBenchItem[K any](context.Context, K) (*benchItem, error) { return &benchItem{"tea", 3}, nil }

var benchConfig = benchConfigOf[string]()

type (
	benchName string
	benchKey  struct {
		Tenant string
		Number int64
	}
)

func numberKey(i int) int64    { return 1_000_000 + int64(i) }
func stringKey(i int) string   { return strconv.FormatInt(numberKey(i), 10) }
func redisKey(i int) string    { return "bench:" + stringKey(i) }
func structKey(i int) benchKey { return benchKey{"acme", numberKey(i)} }

func keysOf[K any](key func(int) K, count int) []K {
	keys := make([]K, count)
	for i := range keys {
		keys[i] = key(i)
	}
	return keys
}

// benchClient returns a client whose hits go on while a busy machine delays its heartbeats.
func benchClient(b *testing.B) *nearcache.Client {
	client, err := nearcache.Open(b.Context(), nearcache.Options{
		Redis:         redistest.Start(b, redistest.Config{}).ClientOption(),
		Prefixes:      []string{"bench:"},
		MaxStaleness:  time.Minute,
		RemoteTimeout: time.Minute,
	})
	testutil.Check(b, err)
	b.Cleanup(func() { testutil.Check(b, client.Close(context.Background())) })
	return client
}

func benchCache(b *testing.B) (*nearcache.Client, *nearcache.Cache[*benchItem]) {
	return benchCacheOf[string](b)
}

func benchConfigOf[K comparable]() nearcache.ConfigOf[K, *benchItem] {
	return nearcache.ConfigOf[K, *benchItem]{Name: "items", Prefix: "bench:", TTL: time.Hour, Load: loadBenchItem[K]}
}

func benchCacheOf[K comparable](b *testing.B) (*nearcache.Client, *nearcache.CacheOf[K, *benchItem]) {
	client := benchClient(b)
	cache, err := nearcache.New(client, benchConfigOf[K]())
	testutil.Check(b, err)
	return client, cache
}

// measureHits reads the keys until L1 holds them all, and then measures the reads. It fails after a miss.
func measureHits[K any](b *testing.B, client *nearcache.Client, key func(int) K, read func(K) error) {
	misses := func() (n uint64) {
		for _, cache := range client.Stats().Caches {
			n += cache.LocalMisses
		}
		return n
	}
	keys := keysOf(key, hotKeys)
	testutil.Eventually(b, "every read is a hit", func() bool {
		testutil.Check(b, client.Fence(b.Context()))
		before := misses()
		for _, key := range keys {
			testutil.Check(b, read(key))
		}
		return misses() == before
	})

	before := misses()
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if err := read(keys[i%hotKeys]); err != nil {
			b.Fatal(err)
		}
	}
	if n := misses() - before; n > 0 {
		b.Fatalf("%d reads were misses", n)
	}
}

func BenchmarkGet(b *testing.B) {
	ctx := b.Context()
	client, cache := benchCache(b)
	measureHits(b, client, stringKey, func(key string) error {
		_, err := cache.Get(ctx, key)
		return err
	})
}

// While any handler runs, each hit of the process searches its context for the arrival of a message.
func BenchmarkGetWhileAHandlerRuns(b *testing.B) {
	for _, reader := range []string{"beside", "inside"} {
		b.Run(reader, func(b *testing.B) {
			ctx, ofHandler := b.Context(), blockHandler(b)
			if reader == "inside" {
				ctx = ofHandler
			}
			client, cache := benchCache(b)
			measureHits(b, client, stringKey, func(key string) error {
				_, err := cache.Get(ctx, key)
				return err
			})
		})
	}
}

// blockHandler returns the context of a handler that runs until the benchmark ends.
func blockHandler(b *testing.B) context.Context {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
	testutil.Check(b, err)
	b.Cleanup(func() { testutil.Check(b, bus.Close(context.Background())) })
	running := make(chan context.Context)
	_, err = bus.Subscribe(b.Context(), "jobs", broadcast.Handler{
		Message: func(ctx context.Context, _ broadcast.Message) error {
			running <- ctx
			<-ctx.Done()
			return nil
		},
	}, broadcast.ReceiveOwn())
	testutil.Check(b, err)
	testutil.Check(b, bus.Publish(b.Context(), broadcast.Message{Topic: "jobs"}))
	return <-running
}

func BenchmarkGetFunc(b *testing.B) {
	ctx := b.Context()
	client, cache := benchCache(b)
	measureHits(b, client, stringKey, func(key string) error {
		_, err := cache.GetFunc(ctx, key, loadBenchItem[string])
		return err
	})
}

func BenchmarkGetItem(b *testing.B) {
	ctx := b.Context()
	client, cache := benchCache(b)
	measureHits(b, client, stringKey, func(key string) error {
		_, err := cache.GetItem(ctx, key)
		return err
	})
}

func BenchmarkTaggedGet(b *testing.B) {
	ctx, client, tags := b.Context(), benchClient(b), []string{"all"}
	cache, err := nearcache.NewTagged(client, benchConfig, func(string) []string { return tags })
	testutil.Check(b, err)
	measureHits(b, client, stringKey, func(key string) error {
		_, err := cache.Get(ctx, key)
		return err
	})
}

func BenchmarkTaggedOfGet(b *testing.B) {
	ctx, client, tags := b.Context(), benchClient(b), []string{"all"}
	cache, err := nearcache.NewTagged(client, benchConfigOf[benchKey](), func(benchKey) []string { return tags })
	testutil.Check(b, err)
	measureHits(b, client, structKey, func(key benchKey) error {
		_, err := cache.Get(ctx, key)
		return err
	})
}

func BenchmarkCacheOfGet(b *testing.B) {
	b.Run("int64", typedGet(numberKey))
	b.Run("named", typedGet(func(i int) benchName { return benchName(stringKey(i)) }))
	b.Run("struct", typedGet(structKey))
	b.Run("escaped", typedGet(func(i int) benchKey { return benchKey{strings.Repeat("some/path:to", 30), int64(i)} }))
}

func typedGet[K comparable](key func(int) K) func(*testing.B) {
	return func(b *testing.B) {
		ctx := b.Context()
		client, cache := benchCacheOf[K](b)
		measureHits(b, client, key, func(key K) error {
			_, err := cache.Get(ctx, key)
			return err
		})
	}
}

func BenchmarkCacheOfGetFunc(b *testing.B) {
	ctx := b.Context()
	client, cache := benchCacheOf[benchKey](b)
	measureHits(b, client, structKey, func(key benchKey) error {
		_, err := cache.GetFunc(ctx, key, loadBenchItem[benchKey])
		return err
	})
}

// batchOf returns batches that overlap, so that they have about as many keys as the other benchmarks.
func batchOf[K any](key func(int) K) func(int) []K {
	return func(i int) []K { return keysOf(key, i+batchKeys)[i:] }
}

func BenchmarkGetMany(b *testing.B) {
	ctx := b.Context()
	client, cache := benchCache(b)
	measureHits(b, client, batchOf(stringKey), func(keys []string) error {
		_, err := cache.GetMany(ctx, keys)
		return err
	})
}

func BenchmarkGetManyFunc(b *testing.B) {
	ctx := b.Context()
	client, cache := benchCache(b)
	load := func(ctx context.Context, keys []string) (map[string]*benchItem, error) {
		items := make(map[string]*benchItem)
		for _, key := range keys {
			items[key], _ = loadBenchItem(ctx, key)
		}
		return items, nil
	}
	measureHits(b, client, batchOf(stringKey), func(keys []string) error {
		_, err := cache.GetManyFunc(ctx, keys, load)
		return err
	})
}

func BenchmarkCacheOfGetMany(b *testing.B) {
	b.Run("int64", typedGetMany(numberKey))
	b.Run("struct", typedGetMany(structKey))
}

func typedGetMany[K comparable](key func(int) K) func(*testing.B) {
	return func(b *testing.B) {
		ctx := b.Context()
		client, cache := benchCacheOf[K](b)
		measureHits(b, client, batchOf(key), func(keys []K) error {
			_, err := cache.GetMany(ctx, keys)
			return err
		})
	}
}

// BenchmarkFetch measures misses that Redis answers, for a struct in a cache with a loader and without Config.Version.
func BenchmarkFetch(b *testing.B) {
	for _, count := range []int{1, hotKeys} {
		b.Run("keys="+strconv.Itoa(count), func(b *testing.B) {
			ctx := b.Context()
			_, cache := benchCache(b)
			keys := keysOf(stringKey, count)
			_, err := cache.GetMany(ctx, keys)
			testutil.Check(b, err)
			b.ReportAllocs()
			for b.Loop() {
				if _, err := cache.GetMany(ctx, keys, nearcache.BypassL1); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// A benchOrder has about 44 bytes of JSON for each line.
type benchOrder struct {
	Customer string
	Created  time.Time
	Lines    []benchItem
}

// BenchmarkMiss reads a plain struct that L1 lacks: from Redis, or from the loader after a deletion.
func BenchmarkMiss(b *testing.B) {
	for size, lines := range map[string]int{"700B": 15, "20KB": 460} {
		order := benchOrder{"Ada Lovelace", time.Now(), slices.Repeat([]benchItem{{"green tea from Ceylon", 350}}, lines)}
		for _, source := range []string{"fetch", "load"} {
			b.Run(source+"/"+size, func(b *testing.B) {
				orders, err := nearcache.New(benchClient(b), nearcache.Config[benchOrder]{
					Name: "orders", Prefix: "bench:",
					Load: func(context.Context, string) (benchOrder, error) { return order, nil },
				})
				testutil.Check(b, err)
				b.ReportAllocs()
				for b.Loop() {
					if source == "load" {
						testutil.Check(b, orders.Invalidate(b.Context(), "1"))
					}
					_, err := orders.Get(b.Context(), "1", nearcache.BypassL1)
					testutil.Check(b, err)
				}
			})
		}
	}
}

// BenchmarkDoCache measures the drop-in rueidis client. The difference between its parts is rueidis's command builder.
func BenchmarkDoCache(b *testing.B) {
	b.Run("built", func(b *testing.B) {
		ctx := b.Context()
		client, rdb := benchRueidis(b)
		measureHits(b, client, redisKey, func(key string) error {
			return rdb.DoCache(ctx, rdb.B().Get().Key(key).Cache(), time.Hour).Error()
		})
	})
	b.Run("pinned", func(b *testing.B) {
		ctx := b.Context()
		client, rdb := benchRueidis(b)
		pinned := func(i int) rueidis.Cacheable { return rdb.B().Get().Key(redisKey(i)).Cache().Pin() }
		measureHits(b, client, pinned, func(command rueidis.Cacheable) error {
			return rdb.DoCache(ctx, command, time.Hour).Error()
		})
	})
}

func benchRueidis(b *testing.B) (*nearcache.Client, rueidis.Client) {
	client := benchClient(b)
	rdb, err := client.Rueidis()
	testutil.Check(b, err)
	for _, key := range keysOf(redisKey, hotKeys) {
		testutil.Check(b, rdb.Do(b.Context(), rdb.B().Set().Key(key).Value(strings.Repeat("v", 100)).Build()).Error())
	}
	return client, rdb
}
