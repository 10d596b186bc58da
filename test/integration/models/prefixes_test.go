package models_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Each pair of a prefix and a key leads to the Redis key "tenant:815".
var sharersOfOneKey = map[string]string{"tenant:": "815", "tenant:8": "15", "tenant:81": "5"}

func TestCachesThatShareAKeyGetTheirOwnRows(t *testing.T) {
	text := func(prefix string) string { return prefix }
	RunVirtual(t, "a struct", func(t *testing.T) {
		testSharedKey(t, nearcache.Codec[document]{}, func(prefix string) document { return document{prefix} })
	})
	RunVirtual(t, "a type without fields", func(t *testing.T) { testSharedKey(t, nearcache.Codec[string]{}, text) })
	RunVirtual(t, "another codec", func(t *testing.T) { testSharedKey(t, nearcache.String(), text) })
}

func testSharedKey[V comparable](t *testing.T, codec nearcache.Codec[V], rowOf func(prefix string) V) {
	client, loads := Open(t, OptionsFor(StartMemory(t))), 0
	caches := map[string]*nearcache.Cache[V]{}
	for prefix := range sharersOfOneKey {
		caches[prefix] = NewCache(t, client, nearcache.Config[V]{
			Name: prefix, Prefix: Prefix + prefix, Codec: codec,
			Load: func(context.Context, string) (V, error) {
				loads++
				return rowOf(prefix), nil
			},
		})
	}
	for writer, written := range sharersOfOneKey {
		loads = 0
		Check(t, caches[writer].Set(t.Context(), written, rowOf(writer)))
		for range 3 {
			for prefix, key := range sharersOfOneKey {
				Want(t, caches[prefix], key, rowOf(prefix))
			}
		}
		if loads != 2 {
			t.Errorf("after a Set under %q, the two other caches made %d loads", writer, loads)
		}
	}
}

// Within SourceLag, Update with Store starts from a scalar in Redis.
func TestUpdateStartsFromNoOtherPrefixsScalar(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		open := func(prefix string) *nearcache.Cache[string] {
			config := (&table[string]{row: prefix, lag: time.Second}).config()
			config.Name, config.Prefix, config.Codec = prefix, Prefix+prefix, nearcache.String()
			return NewCache(t, client, config)
		}
		first, second := open("tenant:8"), open("tenant:81")
		Check(t, first.Set(t.Context(), "15", "tenant:8"))
		if got, err := second.Update(t.Context(), "5", unchanged); got != "tenant:81" {
			t.Errorf("Update returned %q, %v", got, err)
		}
	})
}
