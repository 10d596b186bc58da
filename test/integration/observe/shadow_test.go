package observe_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A source that was changed without a word is found out, and served as before.
func TestShadow(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		source := NewSource(map[string]string{"a": "1"})
		var broken atomic.Bool
		cache := NewCache(t, client, nearcache.Config[string]{
			Name: "test", Prefix: Prefix, Codec: nearcache.String(), DetachedRefresh: true, Shadow: nearcache.Shadow{SampleRate: 1, MaxPerSecond: 1000},
			Load: func(ctx context.Context, key string) (string, error) {
				if broken.Load() {
					return "", errors.New("the database is away")
				}
				return source.Load(ctx, key)
			},
		})
		Warm(t, cache, "a", "1")
		read := func(what string, enough func(nearcache.ShadowStats) bool) {
			t.Helper()
			Eventually(t, what, func() bool {
				Want(t, cache, "a", "1")
				return enough(StatsOf(client).Shadow)
			})
		}
		read("the same", func(n nearcache.ShadowStats) bool { return n.Same > 0 && n.Different == 0 })
		source.Set("a", "2")
		read("another", func(n nearcache.ShadowStats) bool { return n.Different > 0 })
		broken.Store(true)
		before := StatsOf(client).Shadow.Unresolved
		read("not known", func(n nearcache.ShadowStats) bool { return n.Unresolved > before })
		broken.Store(false)
		cache.SetBypass(nearcache.NoStore)
		loads := source.Loads.Load()
		Want(t, cache, "a", "1")
		cache.SetBypass(0)
		// One that ran before the switch may have ended after it.
		if n := source.Loads.Load() - loads; n > 1 {
			t.Errorf("%d loads for a read that leaves no trace", n)
		}
	})
}

// With NegativeTTL, an insert needs an invalidation too.
func TestShadowComparesAbsences(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, source := Open(t, OptionsFor(StartRedis(t))), NewSource(map[string]string{})
		cache := NewCache(t, client, nearcache.Config[string]{
			Codec: nearcache.String(), NegativeTTL: time.Hour, Load: source.Load, DetachedRefresh: true, Shadow: nearcache.Shadow{SampleRate: 1},
		})
		read := func() nearcache.ShadowStats {
			t.Helper()
			for range 3 { // a load, a fetch and a hit
				if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
					t.Fatalf("got %v, want ErrNotFound", err)
				}
				time.Sleep(time.Second)
			}
			return StatsOf(client).Shadow
		}
		if n := read(); n.Same == 0 || n.Different > 0 {
			t.Errorf("the source has no such item: %+v", n)
		}
		source.Set("k", "") // the zero value is not a not-found result
		if n := read(); n.Different != 3 {
			t.Errorf("three hits after an insert: %+v", n)
		}
	})
}

// What an encrypting codec writes differs each time, and a time comes back without its location: neither is a difference.
func TestShadowOfEncryptedValues(t *testing.T) {
	t.Parallel()
	type person struct{ Updated time.Time }
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	var updated atomic.Pointer[time.Time]
	first := time.Now()
	updated.Store(&first)
	cache := NewCache(t, client, nearcache.Config[person]{
		DetachedRefresh: true, Shadow: nearcache.Shadow{SampleRate: 1, MaxPerSecond: 1000},
		Load: func(context.Context, string) (person, error) { return person{*updated.Load()}, nil },
		Codec: nearcache.Codec[person]{
			Encode: func(v person) ([]byte, error) {
				data, err := json.Marshal(v)
				return append([]byte(rand.Text()), data...), err // as with a nonce
			},
			Decode: func(data []byte) (v person, err error) { return v, json.Unmarshal(data[len(rand.Text()):], &v) },
		},
	})
	compared := func(what string, enough func(nearcache.ShadowStats) bool) {
		t.Helper()
		Eventually(t, what, func() bool {
			_ = Get(t, cache, "k")
			return enough(StatsOf(client).Shadow)
		})
	}
	compared("the same", func(n nearcache.ShadowStats) bool { return n.Same > 5 })
	if n := StatsOf(client).Shadow; n.Different > 0 {
		t.Errorf("nothing has changed: %+v", n)
	}
	second := first.Add(time.Second)
	updated.Store(&second)
	compared("another", func(n nearcache.ShadowStats) bool { return n.Different > 0 })
}

func TestShadowIsValidated(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	load := NewSource(nil).Load
	for _, bad := range []struct {
		config nearcache.Config[string]
		words  []string
	}{
		{nearcache.Config[string]{Shadow: nearcache.Shadow{SampleRate: 2}, Load: load}, []string{"Shadow.SampleRate", "from 0 to 1"}},
		{nearcache.Config[string]{Shadow: nearcache.Shadow{SampleRate: 1}}, []string{"Shadow.SampleRate", "needs Config.Load"}},
		{nearcache.Config[string]{Shadow: nearcache.Shadow{MaxPerSecond: 1}, Load: load}, []string{"must be positive"}},
		{nearcache.Config[string]{Shadow: nearcache.Shadow{SampleRate: 1, MaxPerSecond: -1}, Load: load}, []string{"Shadow.MaxPerSecond", "from 1 to 1000"}},
		{nearcache.Config[string]{StaleWhileRevalidate: time.Second, RefreshAhead: 0.5, Load: load}, []string{"StaleWhileRevalidate", "RefreshAhead"}},
		{nearcache.Config[string]{StaleWhileRevalidate: -1, Load: load}, []string{"StaleWhileRevalidate", "from 1ms"}},
	} {
		bad.config.Name, bad.config.Prefix = "bad", Prefix+"bad:"
		_, err := nearcache.New(client, bad.config)
		Mentions(t, err, bad.words...)
	}
}
