package topology_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// BenchmarkHealthyCall measures the allocations and the CPU time of calls with a deadline, from 16 callers for each
// processor. The CPU time is that of this process, without Redis.
func BenchmarkHealthyCall(b *testing.B) {
	for topology, addresses := range map[string][]string{
		"single":  {redistest.Start(b, redistest.Config{}).Addr()},
		"cluster": redistest.StartCluster(b, redistest.ClusterConfig{Replicas: -1}).Addresses(),
	} {
		options := OptionsAt("")
		options.Redis.InitAddress = addresses
		node, client := Wrapped(b, options)
		cache := NewCache(b, node, nearcache.Config[string]{Prefix: Prefix + "typed:", Codec: nearcache.String()})
		set := func(key string) rueidis.Completed { return client.B().Set().Key("other:" + key).Value("v").Build() }
		for name, call := range map[string]func(ctx context.Context, key string) error{
			"Do":      func(ctx context.Context, key string) error { return client.Do(ctx, set(key)).Error() },
			"DoMulti": func(ctx context.Context, key string) error { return client.DoMulti(ctx, set(key), set("k"))[0].Error() },
			"DoCache": func(ctx context.Context, key string) error {
				return client.DoCache(ctx, client.B().Get().Key("other:"+key).Cache(), time.Hour).NonRedisError()
			},
			"Set":     func(ctx context.Context, key string) error { return cache.Set(ctx, key, "v") },
			"SetMany": func(ctx context.Context, key string) error { return cache.SetMany(ctx, map[string]string{key: "v"}) },
			"Delete":  func(ctx context.Context, key string) error { return cache.Delete(ctx, key) },
		} {
			b.Run(topology+"/"+name, func(b *testing.B) { measureCalls(b, call) })
		}
	}
}

func measureCalls(b *testing.B, call func(ctx context.Context, key string) error) {
	b.ReportAllocs()
	b.SetParallelism(16)
	var calls atomic.Int64
	before := cpuTime(b)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
			if err := call(ctx, strconv.FormatInt(1000+calls.Add(1)%1000, 10)); err != nil {
				b.Error(err)
			}
			cancel()
		}
	})
	b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), "cpu-ns/op")
}

// cpuTime returns the processor time of this process so far.
func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	Check(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
