package write_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestClear(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client, other := Open(t, OptionsFor(server)), Open(t, OptionsFor(server))
	const odd = Prefix + `a*b[c]?\d:`
	cache := NewCache(t, client, nearcache.Config[string]{Prefix: odd, Codec: nearcache.String()})
	NewCache(t, client, nearcache.Config[string]{Name: "nested", Prefix: odd + "nested:"})
	reader := NewCache(t, other, nearcache.Config[string]{Prefix: odd, Codec: nearcache.String()})
	const keys = 1500
	SetAll(t, server, Numbered(odd, keys), func(int) string { return "v" })
	for _, key := range []string{Prefix + "axb", Prefix + "outside", odd + "nested:k"} {
		server.Do(t, "SET", key, "v")
	}
	Fence(t, client)
	Fence(t, other)
	Warm(t, cache, "7", "v")
	Warm(t, reader, "7", "v")
	told := 0
	removed, err := cache.Clear(t.Context(), nearcache.BulkOptions{KeysPerSecond: 1_000_000, Progress: func(done int) { told = done }})
	if removed != keys || err != nil || told == 0 {
		t.Errorf("%d removed, %v, %d told", removed, err, told)
	}
	if left := CountKeys(t, server); left != 3 {
		t.Errorf("%d keys are left", left)
	}
	if _, err := cache.Get(t.Context(), "7"); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("%v", err)
	}
	if _, err := reader.Get(t.Context(), "7", nearcache.Fresh()); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("%v", err)
	}
	_, err = cache.Clear(t.Context(), nearcache.BulkOptions{KeysPerSecond: -1})
	Mentions(t, err, "KeysPerSecond", "-1")
}

func TestWarm(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	failure := errors.New("no such shard")
	cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
		values := make(map[string]string)
		for _, key := range keys {
			values[key] = "of " + key
		}
		if slices.Contains(keys, "7") {
			delete(values, "7")
			return values, &nearcache.KeyError{Key: "7", Err: failure}
		}
		return values, nil
	}})
	const keys = 1200
	all := func(yield func(string) bool) {
		for i := range keys {
			if !yield(fmt.Sprint(i)) {
				return
			}
		}
	}
	var told []int
	err := cache.Warm(t.Context(), all, nearcache.BulkOptions{KeysPerSecond: 1_000_000, Progress: func(done int) { told = append(told, done) }})
	if !errors.Is(err, failure) || !slices.Equal(told, []int{500, 1000, 1200}) {
		t.Errorf("%v, %v", err, told)
	}
	if n := StatsOf(client).Loads; n != keys {
		t.Errorf("%d loads", n)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := cache.Warm(ctx, all, nearcache.BulkOptions{}); !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
}

// What L1 holds is not looked at, and what Redis holds is found and kept.
func TestSkipLocal(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	options.MaxStaleness = Endless
	client := Open(t, options)
	cache := StringCache(t, client, nil)
	server.Do(t, "SET", Prefix+"k", "v")
	Fence(t, client)
	Warm(t, cache, "k", "v")
	gets := Calls(t, server, "get")
	for range 3 {
		Want(t, cache, "k", "v", nearcache.BypassL1)
	}
	if n := Calls(t, server, "get") - gets; n != 3 {
		t.Errorf("Redis was asked %d times", n)
	}
	gets = Calls(t, server, "get")
	Want(t, cache, "k", "v")
	if n := Calls(t, server, "get") - gets; n != 0 {
		t.Errorf("Redis was asked %d times for what L1 holds", n)
	}
}
