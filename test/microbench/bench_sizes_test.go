package microbench_test

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

type benchMember struct {
	ID     int64
	Name   string
	Roles  []string
	Parent *int64
}

// BenchmarkSizes shows what a reader's own value adds to each call, for values of one part and of a thousand. Compare
// "own" with "shared", which sets ShareValues, and with "Unmarshal", which a cache of bytes pays for each hit.
func BenchmarkSizes(b *testing.B) {
	row := benchMember{ID: 42, Name: "Ada Lovelace", Roles: []string{"author", "reviewer"}, Parent: new(int64(7))}
	for _, parts := range []int{1, 1000} {
		byID, prices := make(map[int64]benchMember), make(map[string]benchItem)
		names, document := make(map[int64]string), make(map[string]any)
		for i := range parts {
			byID[int64(i)] = row
			names[int64(i)] = row.Name
			prices[stringKey(i)] = benchItem{"tea", 3}
			document[stringKey(i)] = map[string]any{"name": row.Name, "roles": []any{"author", "reviewer"}}
		}
		b.Run("parts="+strconv.Itoa(parts), func(b *testing.B) {
			b.Run("rows", callsOn(slices.Repeat([]benchMember{row}, parts)))
			b.Run("pointers", callsOn(slices.Repeat([]*benchMember{&row}, parts)))
			b.Run("bytes", callsOn(make([]byte, 100*parts)))
			b.Run("rowsByID", callsOn(byID))
			b.Run("namesByID", callsOn(names))
			b.Run("itemsByName", callsOn(prices))
			b.Run("document", callsOn(document))
		})
	}
}

func callsOn[V any](value V) func(*testing.B) {
	return func(b *testing.B) {
		b.Run("own", func(b *testing.B) { measureCalls(b, value, false) })
		b.Run("shared", func(b *testing.B) { measureCalls(b, value, true) })
		b.Run("Unmarshal", func(b *testing.B) {
			data, err := json.Marshal(value)
			testutil.Check(b, err)
			for b.Loop() {
				testutil.Check(b, json.Unmarshal(data, new(V)))
			}
		})
	}
}

func measureCalls[V any](b *testing.B, value V, shareValues bool) {
	ctx, client, keys := b.Context(), benchClient(b), keysOf(stringKey, batchKeys)
	cache, err := nearcache.New(client, nearcache.Config[V]{
		Prefix: "bench:item:", ShareValues: shareValues,
		Load: func(context.Context, string) (V, error) { return value, nil },
	})
	testutil.Check(b, err)
	index, err := nearcache.NewIndex(client, cache, nearcache.IndexConfig[string, string, V]{
		Prefix: "bench:name:",
		Find:   func(_ context.Context, name string) (string, string, error) { return keys[0], name, nil },
		Keys:   func(V) []string { return keys[:1] },
	})
	testutil.Check(b, err)
	measure := func(name string, call func() error) {
		b.Run(name, func(b *testing.B) {
			for range 2 { // the push of a stored item may evict it once
				testutil.Check(b, call())
				testutil.Check(b, client.Fence(ctx))
			}
			for b.Loop() {
				if err := call(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	measure("Get", func() error { return errorOf(cache.Get(ctx, keys[0])) })
	measure("GetMany", func() error { return errorOf(cache.GetMany(ctx, keys)) })
	measure("Index", func() error { return errorOf(index.Get(ctx, keys[0])) })
	measure("fetch", func() error { return errorOf(cache.Get(ctx, keys[0], nearcache.BypassL1)) })
	measure("load", func() error {
		testutil.Check(b, cache.Invalidate(ctx, keys[0]))
		return errorOf(cache.Get(ctx, keys[0]))
	})
	measure("Set", func() error { return cache.Set(ctx, keys[0], value) })
	measure("Update", func() error {
		return errorOf(cache.Update(ctx, keys[0], func(old V, _ bool) (V, error) { return old, nil }))
	})
}

func errorOf[V any](_ V, err error) error { return err }
