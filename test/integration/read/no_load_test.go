package read_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

type getter interface {
	Get(context.Context, string, ...nearcache.ReadOption) (string, error)
}

// A looker is a typed cache of strings.
type looker interface {
	getter
	GetMany(context.Context, []string, ...nearcache.ReadOption) (map[string]string, error)
}

// wantLook reads with NoLoad. want is the value, or the name of the only error that may match.
func wantLook(t *testing.T, cache getter, key, want string, options ...nearcache.ReadOption) {
	t.Helper()
	got, err := cache.Get(t.Context(), key, append(options, nearcache.NoLoad())...)
	for name, kind := range map[string]error{
		"not cached": nearcache.ErrNotCached, "not found": nearcache.ErrNotFound, "unavailable": nearcache.ErrUnavailable,
	} {
		if errors.Is(err, kind) {
			got += name
		}
	}
	if got != want {
		t.Errorf("%q is %q (%v), want %q", key, got, err, want)
	}
}

func TestNoLoadReturnsOnlyWhatIsCached(t *testing.T) {
	t.Parallel()
	type config = nearcache.Config[string]
	for name, open := range map[string]func(*testing.T, *nearcache.Client, config) looker{
		"Cache":   func(t *testing.T, client *nearcache.Client, c config) looker { return NewCache(t, client, c) },
		"Tagged":  func(t *testing.T, client *nearcache.Client, c config) looker { return NewTagged(t, client, c) },
		"CacheOf": func(t *testing.T, client *nearcache.Client, c config) looker { return NewTyped(t, client, c) },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, source := StartMemory(t), NewSource(map[string]string{"a": "A", "b": "B"})
			c := config{Load: source.Load, NegativeTTL: time.Minute}
			client := Open(t, OptionsFor(server))
			loader, other := open(t, Open(t, OptionsFor(server)), c), open(t, client, c)
			writesBefore := Calls(t, server, "set")
			wantLook(t, other, "a", "not cached")
			time.Sleep(time.Second)
			if writes := Calls(t, server, "set") - writesBefore; writes != 0 {
				t.Errorf("the miss has written %d keys", writes)
			}

			_, err := loader.GetMany(t.Context(), []string{"a", "gone"})
			Check(t, err)
			wantLook(t, other, "a", "A")
			wantLook(t, other, "a", "not cached", nearcache.BypassRedis) // the last read did not fill L1
			wantLook(t, other, "gone", "not found")
			items, err := other.GetMany(t.Context(), []string{"a", "b", "gone"}, nearcache.NoLoad())
			failures := KeyErrorsOf(t, err)
			if len(items) != 1 || len(failures) != 1 || !errors.Is(failures["b"], nearcache.ErrNotCached) {
				t.Errorf("GetMany returned %v, %v", items, err)
			}
			if loads := source.Loads.Load(); loads != 2 {
				t.Errorf("%d loads, want only the two of GetMany", loads)
			}
		})
	}
}

func TestNoLoadMissesWhatAnotherReadWouldLoadOrAwait(t *testing.T) {
	t.Parallel()
	for name, held := range map[string]string{
		"a lease": l2.NewLease(""), "a write": l2.NewWriteMarker(""), "an expired value": "expired",
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			client := Open(t, OptionsFor(server))
			cache := NewCache(t, client, nearcache.Config[string]{
				Codec: nearcache.String(),
				Entry: func(string, string) nearcache.EntryOptions { return nearcache.Until(time.Now().Add(-time.Hour)) },
			})
			server.Do(t, "SET", Prefix+"k", held, "PX", "60000")
			began := time.Now()
			wantLook(t, cache, "k", "not cached")
			stats := StatsOf(client)
			if took := time.Since(began); took > time.Millisecond || stats.LocalMisses != 1 || stats.RemoteMisses != 1 {
				t.Errorf("the read took %v: %+v", took, stats)
			}
		})
	}
}

// Without a loader, L1 remembers that Redis lacks a key. That says nothing about the database.
func TestNoLoadTakesNoMissingKeyForAMissingItem(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var logs Logs
		options := OptionsFor(StartMemory(t))
		options.Logger = logs.Logger()
		cache := NewCache(t, Open(t, options), nearcache.Config[string]{NegativeTTL: time.Minute})
		wantLook(t, cache, "k", "not cached")
		if strings.Contains(logs.String(), "has no loader") {
			t.Error("the read has advised a loader")
		}
		if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Fatal(err)
		}
		wantLook(t, cache, "k", "not cached")
	})
}

func TestNoLoadStartsNoBackgroundLoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		source := NewSource(map[string]string{"k": "old"})
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[string]{
			Load: source.Load, TTL: time.Second, DetachedRefresh: true, StaleWhileRevalidate: time.Hour,
			Shadow: nearcache.Shadow{SampleRate: 1, MaxPerSecond: 1000},
		})
		Warm(t, cache, "k", "old")
		time.Sleep(2 * time.Second)
		loads := source.Loads.Load()
		wantLook(t, cache, "k", "old")
		wantLook(t, cache, "k", "old", nearcache.BypassL1)
		time.Sleep(time.Second)
		if more := source.Loads.Load() - loads; more != 0 {
			t.Errorf("%d loads", more)
		}
	})
}

func TestNoLoadGetsNoLastGoodValueInAnOutage(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		cache := NewCache(t, client, nearcache.Config[string]{
			Load: Always("row"), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		})
		Warm(t, cache, "k", "row")
		server.Refuse(memory.All)
		defer server.Refuse(memory.None)
		server.Cut(memory.All)
		AwaitDown(t, client)
		wantLook(t, cache, "k", "unavailable")
	})
}

func TestNoLoadAndDerivedValues(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		names := NewCache(t, client, nearcache.Config[string]{Load: Always("Ada")})
		greetings, err := derived.New(client, derived.Config[string, string]{
			Name: "greetings",
			Compute: func(ctx context.Context, id string) (string, error) {
				name, err := names.Get(ctx, id, nearcache.NoLoad())
				if errors.Is(err, nearcache.ErrNotCached) {
					return "Hello", nil
				}
				return "Hello, " + name, err
			},
		})
		Check(t, err)
		greet := func(want string) {
			t.Helper()
			if got, err := greetings.Get(t.Context(), "k"); got != want {
				t.Errorf("the greeting is %q, %v; want %q", got, err, want)
			}
		}
		greet("Hello")
		wantLook(t, greetings, "k", "not cached")
		Warm(t, names, "k", "Ada")
		greet("Hello, Ada")
		wantLook(t, greetings, "k", "Hello, Ada")
	})
}
