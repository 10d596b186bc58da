package requests_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// BenchmarkMissWithDeadline reads items that Redis holds, on a cache with a loader. A short deadline lets the read load
// beside a slow fetch, which then needs a goroutine.
func BenchmarkMissWithDeadline(b *testing.B) {
	for _, timeout := range []time.Duration{time.Hour, 500 * time.Millisecond} {
		b.Run(timeout.String(), func(b *testing.B) {
			server, keys := StartRedis(b), Numbered("", b.N)
			SetAll(b, server, Numbered(Prefix, b.N), func(i int) string { return strconv.Quote(keys[i]) })
			client := Open(b, nearcache.Options{Redis: OptionsFor(server).Redis, Prefixes: []string{Prefix}})
			cache, err := nearcache.New(client, nearcache.Config[string]{
				Name: "items", Prefix: Prefix,
				Load: func(context.Context, string) (string, error) { return "", nearcache.ErrNotFound },
			})
			Check(b, err)
			b.ReportAllocs()
			b.ResetTimer()
			for _, key := range keys {
				ctx, cancel := context.WithTimeout(b.Context(), timeout)
				_, err := cache.Get(ctx, key)
				cancel()
				Check(b, err)
			}
		})
	}
}
