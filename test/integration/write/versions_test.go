package write_test

import (
	"context"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// During a rollout the nodes of both versions load an item once each, and a write or a deletion by either, or by anybody, reaches both.
func TestVersionsSideBySide(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	source := NewSource(map[string]string{"k": "one", "m": "one"})
	type release struct {
		cache *nearcache.Cache[string]
		loads *atomic.Int64
	}
	releases := make(map[string]release)
	for _, version := range []string{"", "1", "2"} {
		codec := nearcache.Codec[string]{
			Encode: func(value string) ([]byte, error) { return []byte(version + "=" + value), nil },
			Decode: func(data []byte) (string, error) {
				value, ok := strings.CutPrefix(string(data), version+"=")
				if !ok {
					t.Errorf("version %q is given %q", version, data)
				}
				return value, nil
			},
		}
		loads := new(atomic.Int64)
		releases[version] = release{NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Version: version, Codec: codec,
			Load: func(ctx context.Context, key string) (string, error) {
				loads.Add(1)
				return source.Load(ctx, key)
			}}), loads}
	}
	settled := func(expected string, key string) {
		t.Helper()
		for _, r := range releases {
			r.loads.Store(0)
		}
		for range 5 {
			for _, r := range releases {
				Want(t, r.cache, key, expected, nearcache.Fresh())
				if items, err := r.cache.GetMany(t.Context(), []string{key}, nearcache.BypassL1); err != nil || items[key] != expected {
					t.Errorf("%v, %v", items, err)
				}
			}
		}
		for version, r := range releases {
			if n := r.loads.Load(); n > 1 {
				t.Errorf("version %q has loaded %q %d times", version, key, n)
			}
		}
	}
	settled("one", "k")
	source.Set("k", "two")
	Check(t, releases["2"].cache.Delete(t.Context(), "k"))
	settled("two", "k")
	source.Set("k", "three")
	Check(t, releases["1"].cache.Set(t.Context(), "k", "three"))
	settled("three", "k")
	source.Set("k", "four")
	server.Do(t, "DEL", Prefix+"k")
	settled("four", "k")
	if left := Remaining(t, server, Prefix+"k"); left <= 0 {
		t.Errorf("%v are left", left)
	}
	for _, r := range releases {
		Check(t, r.cache.Touch(t.Context(), "k"))
	}
	settled("four", "k")
	_, err := nearcache.New(Open(t, OptionsFor(server)), nearcache.Config[string]{Name: "v", Prefix: Prefix, Version: strings.Repeat("v", 65)})
	Mentions(t, err, "Version", "64")
}

// During a rollout Redis holds an item in several versions, and L1 keeps its own alone. The test runs alone, because it measures the heap.
func TestMemoryOfOtherVersions(t *testing.T) {
	if testutil.RanInChild(t) {
		return
	}
	server := redistest.Start(t, redistest.Config{})
	const items, others = 20, 256 << 10
	release := func(version string, length int) *nearcache.Cache[string] {
		return NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Version: version, Codec: nearcache.String(),
			Load: func(context.Context, string) (string, error) { return strings.Repeat("v", length), nil }})
	}
	for _, cache := range []*nearcache.Cache[string]{release("small", 100), release("large", others)} {
		for i := range items {
			_ = Get(t, cache, strconv.Itoa(i))
		}
	}
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	cache := release("small", 0)
	before := heap()
	for i := range items {
		Warm(t, cache, strconv.Itoa(i), strings.Repeat("v", 100))
	}
	if grown := heap() - before; grown > items*others/4 {
		t.Errorf("%d small values take %d bytes", items, grown)
	}
	runtime.KeepAlive(cache)
}
