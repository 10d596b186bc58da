package read_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestEachCallTakesTypedKeys(t *testing.T) {
	type cache = *nearcache.CacheOf[orderID, string]
	config := nearcache.ConfigOf[orderID, string]{Name: "test"}
	for name, open := range map[string]func(*testing.T, *nearcache.Client) cache{
		"Cache":  func(t *testing.T, c *nearcache.Client) cache { return NewCache(t, c, config) },
		"Tagged": func(t *testing.T, c *nearcache.Client) cache { return NewTagged(t, c, config).CacheOf },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			ctx, client := t.Context(), Open(t, OptionsFor(StartMemory(t)))
			orders := open(t, client)
			a, b, c := orderID{"a:b", 1}, orderID{"a:b", 2}, orderID{"a:b", 3}
			want := func(what string, got, expected any) {
				t.Helper()
				if got != expected {
					t.Errorf("%s: got %v, want %v", what, got, expected)
				}
			}
			want("Name", orders.Name(), "test")

			Check(t, orders.SetMany(ctx, map[orderID]string{a: "1", b: "2"}, nearcache.TTL(time.Minute)))
			want("TTL of SetMany", orders.Explain(ctx, b).Remote.TTL.Round(time.Second), time.Minute)
			Check(t, orders.Touch(ctx, b, nearcache.TTL(time.Hour)))
			want("TTL of Touch", orders.Explain(ctx, b).Remote.TTL.Round(time.Second), time.Hour)
			appendZero := func(old string, _ bool) (string, error) { return old + "0", nil }
			value, err := orders.Update(ctx, a, appendZero, nearcache.TTL(time.Second))
			Check(t, err)
			want("Update", value, "10")
			want("TTL of Update", orders.Explain(ctx, a).Remote.TTL.Round(time.Second), time.Second)

			Fence(t, client)
			Check(t, orders.Warm(ctx, slices.Values([]orderID{a, b}), nearcache.BulkOptions{}))
			events := orders.Events(ctx, 1)
			value, err = orders.GetFunc(ctx, b, nil)
			Check(t, err)
			want("GetFunc without a loader", value, "2")
			want("event after Warm", (<-events).Kind, nearcache.EventHit)

			describe := func(_ context.Context, id orderID) (string, error) { return fmt.Sprint(id), nil }
			value, err = orders.GetFunc(ctx, c, describe)
			Check(t, err)
			want("GetFunc", value, "{a:b 3}")

			orders.SetBypass(nearcache.BypassL1)
			want("Bypass", orders.Bypass(), nearcache.BypassL1)

			Check(t, orders.DeleteMany(ctx, []orderID{a, b}))
			left, err := orders.GetMany(ctx, []orderID{a, b, c})
			Check(t, err)
			want("items after DeleteMany", len(left), 1)
			removed, err := orders.Clear(ctx, nearcache.BulkOptions{})
			Check(t, err)
			want("Clear", removed, int64(1))

			Check(t, orders.Close(ctx))
			_, err = orders.Get(ctx, a)
			want("closed", errors.Is(err, nearcache.ErrClosed), true)
		})
	}
}

// A positive is a key that cannot be encoded if it is negative.
type positive int

func (p positive) MarshalText() ([]byte, error) {
	if p < 0 {
		return nil, errors.New("negative")
	}
	return fmt.Append(nil, int(p)), nil
}

func (p *positive) UnmarshalText(text []byte) error {
	_, err := fmt.Sscan(string(text), (*int)(p))
	return err
}

// errorsOfEachCall calls each method that takes a key. It returns their errors by name.
func errorsOfEachCall(ctx context.Context, cache *nearcache.CacheOf[positive, string], key positive) map[string]error {
	load := func(context.Context, positive) (string, error) { return "v", nil }
	loadMany := func(context.Context, []positive) (map[positive]string, error) { return nil, nil }
	errorOf := func(_ any, err error) error { return err }
	return map[string]error{
		"Key":         errorOf(cache.Key(key)),
		"Get":         errorOf(cache.Get(ctx, key)),
		"GetMany":     errorOf(cache.GetMany(ctx, []positive{key})),
		"Set":         cache.Set(ctx, key, "v"),
		"Delete":      cache.Delete(ctx, key),
		"Invalidate":  cache.Invalidate(ctx, key),
		"GetFunc":     errorOf(cache.GetFunc(ctx, key, load)),
		"GetItem":     errorOf(cache.GetItem(ctx, key)),
		"GetItemFunc": errorOf(cache.GetItemFunc(ctx, key, load)),
		"GetManyFunc": errorOf(cache.GetManyFunc(ctx, []positive{key}, loadMany)),
		"Warm":        cache.Warm(ctx, slices.Values([]positive{key, 7}), nearcache.BulkOptions{}),
		"SetMany":     cache.SetMany(ctx, map[positive]string{key: "v", 8: "v"}),
		"Update":      errorOf(cache.Update(ctx, key, func(string, bool) (string, error) { return "v", nil })),
		"Touch":       cache.Touch(ctx, key),
		"DeleteMany":  cache.DeleteMany(ctx, []positive{key}),
		"Explain":     cache.Explain(ctx, key).Remote.Err,
	}
}

func TestCacheOfRefusesAKeyThatItCannotEncode(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), cachetest.WithKeys[positive](nearcache.Config[string]{Load: Always("v")}))
		for method, err := range errorsOfEachCall(t.Context(), cache, -1) {
			if !errors.Is(err, nearcache.ErrInvalidKey) {
				t.Errorf("%s: %v", method, err)
			}
		}
		if _, warmed := Stored(t, server, Prefix+"7"); !warmed {
			t.Error("Warm has skipped a valid key")
		}
		if _, written := Stored(t, server, Prefix+"8"); written {
			t.Error("SetMany has written a part of its items")
		}
	})
}

func TestEachFunctionOfAConfigGetsTheTypedKey(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, key, got := t.Context(), orderID{"a:b%", 1}, new(sync.Map)
		orders := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.ConfigOf[orderID, string]{
			Entry: func(id orderID, _ string) nearcache.EntryOptions {
				got.Store("Entry", id)
				return nearcache.EntryOptions{}
			},
			Store:  func(_ context.Context, id orderID, _ string) error { got.Store("Store", id); return nil },
			Remove: func(_ context.Context, id orderID) error { got.Store("Remove", id); return nil },
		})
		Check(t, orders.Set(ctx, key, "v"))
		Check(t, orders.Delete(ctx, key))
		for _, function := range []string{"Entry", "Store", "Remove"} {
			if id, _ := got.Load(function); id != key {
				t.Errorf("%s got %v, want %v", function, id, key)
			}
		}
	})
}

// This test is not parallel, because AllocsPerRun counts the allocations of all goroutines.
func TestTypedHitsWithALoaderAllocateNoMoreThanWithout(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		ctx, keys := t.Context(), []int{1, 2}
		load := func(context.Context, []int) (map[int]string, error) { return map[int]string{1: "a", 2: "b"}, nil }
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.ConfigOf[int, string]{LoadPerCall: true})
		for range 3 {
			_, err := cache.GetManyFunc(ctx, keys, load)
			Check(t, err)
			time.Sleep(time.Second)
		}
		with := testing.AllocsPerRun(100, func() { _, _ = cache.GetManyFunc(ctx, keys, load) })
		without := testing.AllocsPerRun(100, func() { _, _ = cache.GetMany(ctx, keys) })
		if with > without {
			t.Errorf("GetManyFunc allocates %v times, and GetMany %v times", with, without)
		}
	})
}
