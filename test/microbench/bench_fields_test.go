package microbench_test

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// BenchmarkDoCacheField compares an HGET that the copy of a hash answers with one whose reply L1 holds on its own.
func BenchmarkDoCacheField(b *testing.B) {
	b.Run("copy", doCacheField(func(string) string { return "bench:hash" }))
	b.Run("reply", doCacheField(func(field string) string { return "bench:hash:" + field }))
}

func doCacheField(keyOf func(field string) string) func(*testing.B) {
	return func(b *testing.B) {
		ctx := b.Context()
		client, rdb := benchRueidis(b)
		for _, field := range keysOf(stringKey, hotKeys) {
			set := rdb.B().Hset().Key(keyOf(field)).FieldValue().FieldValue(field, strings.Repeat("v", 100))
			testutil.Check(b, rdb.Do(ctx, set.Build()).Error())
		}
		pinned := func(i int) rueidis.Cacheable {
			return rdb.B().Hget().Key(keyOf(stringKey(i))).Field(stringKey(i)).Cache().Pin()
		}
		measureHits(b, client, pinned, func(command rueidis.Cacheable) error {
			return rdb.DoCache(ctx, command, time.Hour).Error()
		})
	}
}
