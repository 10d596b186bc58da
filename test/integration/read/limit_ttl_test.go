package read_test

import (
	"cmp"
	"context"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// limitingSource is a loader that passes its limits to LimitTTL. It does not find the key "absent".
type limitingSource struct {
	limits []time.Duration
	loads  atomic.Int64
}

func (s *limitingSource) load(ctx context.Context, key string) (string, error) {
	s.loads.Add(1)
	for _, limit := range s.limits {
		nearcache.LimitTTL(ctx, key, limit)
	}
	if key == "absent" {
		return "", nearcache.ErrNotFound
	}
	return key, nil
}

func wantRemoteTTL[K comparable](t *testing.T, cache *nearcache.CacheOf[K, string], key K, want time.Duration) {
	t.Helper()
	if got := max(cache.Explain(t.Context(), key).Remote.TTL, 0); got.Round(time.Second) != want {
		t.Errorf("%v has a TTL of %v, want %v", key, got, want)
	}
}

func TestLimitTTLOnlyShortens(t *testing.T) {
	const s = time.Second
	for name, test := range map[string]struct {
		limits               []time.Duration
		entry, value, absent time.Duration
	}{
		"the shortest call": {limits: []time.Duration{9 * s, 5 * s, 7 * s}, value: 5 * s, absent: 5 * s},
		"a longer limit":    {limits: []time.Duration{math.MaxInt64}, value: 60 * s, absent: 20 * s},
		"zero":              {limits: []time.Duration{0, 7 * s}},
		"negative":          {limits: []time.Duration{7 * s, -s}},
		"a shorter Entry":   {limits: []time.Duration{7 * s}, entry: 3 * s, value: 3 * s, absent: 7 * s},
		"a longer Entry":    {limits: []time.Duration{90 * s}, entry: time.Hour, value: 90 * s, absent: 20 * s},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			source := &limitingSource{limits: test.limits}
			cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), nearcache.Config[string]{
				TTL: 60 * s, NegativeTTL: 20 * s, Load: source.load,
				Entry: func(string, string) nearcache.EntryOptions { return nearcache.EntryOptions{TTL: test.entry} },
			})
			if items, err := cache.GetMany(t.Context(), []string{"k", "absent"}); len(items) != 1 || err != nil {
				t.Fatalf("got %v, %v", items, err)
			}
			wantRemoteTTL(t, cache, "k", test.value)
			wantRemoteTTL(t, cache, "absent", test.absent)
			_, err := cache.Update(t.Context(), "updated", func(v string, _ bool) (string, error) { return v + "+", nil })
			Check(t, err)
			wantRemoteTTL(t, cache, "updated", cmp.Or(test.entry, 60*s))
		})
	}
}

// In these set-ups, L1 holds results that Redis does not.
func TestLimitTTLAppliesToL1Alone(t *testing.T) {
	for _, mode := range []string{"outage", "no Redis", "NoMarkers"} {
		for limit, wantLoads := range map[time.Duration]int64{0: 8, 50 * time.Millisecond: 4} {
			RunVirtual(t, mode+"/"+limit.String(), func(t *testing.T) {
				source, server := &limitingSource{limits: []time.Duration{limit}}, StartMemory(t)
				client := Open(t, OptionsFor(server))
				switch mode {
				case "no Redis":
					client = nearcachetest.NewClient(t, nearcache.Options{Prefixes: []string{Prefix}})
				case "outage":
					server.Kill()
					AwaitDown(t, client)
					time.Sleep(5 * time.Second)
				}
				config := nearcache.Config[string]{NegativeTTL: time.Hour, NoMarkers: mode == "NoMarkers", Load: source.load}
				cache := NewCache(t, client, config)
				for range 4 {
					_, err := cache.GetMany(t.Context(), []string{"k", "absent"})
					Check(t, err)
					time.Sleep(30 * time.Millisecond)
				}
				if n := source.loads.Load(); n != wantLoads {
					t.Errorf("%d loads, want %d", n, wantLoads)
				}
			})
		}
	}
}

func TestRefreshThatMayNotStoreDeletesTheOldValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		source := &limitingSource{limits: []time.Duration{10 * time.Second}}
		config := nearcache.Config[string]{TTL: time.Hour, DetachedRefresh: true, RefreshAhead: 0.5, Load: source.load}
		cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), config)
		Want(t, cache, "k", "k")
		source.limits = []time.Duration{0}
		for _, left := range []time.Duration{7 * time.Second, 0} {
			time.Sleep(3 * time.Second)
			Want(t, cache, "k", "k")
			time.Sleep(100 * time.Millisecond)
			wantRemoteTTL(t, cache, "k", left)
		}
		if why := cache.Explain(t.Context(), "k").LastRejection; why == nil || !strings.Contains(why.Reason, "LimitTTL") {
			t.Errorf("Explain says %v", why)
		}
	})
}

func TestLimitTTLBelongsToOneTypedKeyOfABatch(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), nearcache.ConfigOf[uint8, string]{
			TTL: time.Minute,
			LoadMany: func(ctx context.Context, _ []uint8) (map[uint8]string, error) {
				nearcache.LimitTTL(ctx, uint8(1), 5*time.Second)
				return map[uint8]string{1: "a", 2: "b"}, nil
			},
		})
		_, err := cache.GetMany(t.Context(), []uint8{1, 2})
		Check(t, err)
		wantRemoteTTL(t, cache, 1, 5*time.Second)
		wantRemoteTTL(t, cache, 2, time.Minute)
	})
}

func TestLimitTTLWarnsOnceOfMistakes(t *testing.T) {
	for name, test := range map[string]struct {
		call     func(ctx context.Context, key string)
		ttl      time.Duration
		warnings int
	}{
		"zero":            {func(ctx context.Context, key string) { nearcache.LimitTTL(ctx, key, 0) }, 0, 0},
		"no unit":         {func(ctx context.Context, key string) { nearcache.LimitTTL(ctx, key, 300) }, 0, 1},
		"the prefix":      {func(ctx context.Context, key string) { nearcache.LimitTTL(ctx, Prefix+key, 0) }, time.Minute, 1},
		"a pointer":       {func(ctx context.Context, key string) { nearcache.LimitTTL(ctx, &key, 0) }, time.Minute, 1},
		"another context": {func(_ context.Context, key string) { nearcache.LimitTTL(context.Background(), key, 0) }, time.Minute, 0},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			options, log := OptionsFor(StartRedis(t)), new(Logs)
			options.Logger = log.Logger()
			cache := NewCache(t, Open(t, options), nearcache.Config[string]{
				TTL: time.Minute,
				Load: func(ctx context.Context, key string) (string, error) {
					test.call(ctx, key)
					return key, nil
				},
			})
			for _, key := range Numbered("secret", 2) {
				Want(t, cache, key, key)
				wantRemoteTTL(t, cache, key, test.ttl)
			}
			if strings.Count(log.String(), "LimitTTL") != test.warnings || strings.Contains(log.String(), "secret") {
				t.Errorf("want %d warnings without a key:\n%s", test.warnings, log)
			}
		})
	}
}

// Otherwise SoftTimeout would answer every read of a slow, healthy source with the old value, until MaxAge.
func TestUnstoredResultEndsTheLastGoodValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), nearcache.Config[string]{
			TTL: time.Second, FailSafe: nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: 200 * time.Millisecond},
			Load: func(ctx context.Context, key string) (string, error) {
				nearcache.LimitTTL(ctx, key, 0)
				return "new", background.Pause(ctx, 300*time.Millisecond)
			},
		})
		Check(t, cache.Set(t.Context(), "k", "old"))
		for _, want := range []string{"old", "old", "new", "new"} { // from Redis, from FailSafe, and then loaded
			Want(t, cache, "k", want)
			time.Sleep(2 * time.Second)
		}
	})
}
