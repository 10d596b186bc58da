package requests_test

import (
	"context"
	"strconv"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// BenchmarkMissWithValues loads a new key on a client without Redis. The reader's context holds that many strings.
func BenchmarkMissWithValues(b *testing.B) {
	type key int
	for _, values := range []int{0, 16} {
		b.Run(strconv.Itoa(values), func(b *testing.B) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
			Check(b, err)
			b.Cleanup(func() { Check(b, bus.Close(context.Background())) })
			cache, err := nearcache.New(Open(b, nearcache.Options{Bus: bus}), nearcache.Config[string]{
				Name: "items", Prefix: Prefix,
				Load: func(_ context.Context, key string) (string, error) { return key, nil },
			})
			Check(b, err)
			ctx := b.Context()
			for i := range values {
				ctx = context.WithValue(ctx, key(i), "value "+strconv.Itoa(i))
			}
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				_, err := cache.Get(ctx, strconv.Itoa(i))
				Check(b, err)
			}
		})
	}
}
