package read_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// batchSource has a value for each key, until it is down.
type batchSource struct {
	value  string
	down   atomic.Bool
	during func() // runs in each load, unless it is nil
}

func (s *batchSource) load(_ context.Context, keys []string) (map[string]string, error) {
	if s.down.Load() {
		return nil, errors.New("the source is down")
	}
	if s.during != nil {
		s.during()
	}
	items := make(map[string]string)
	for _, key := range keys {
		items[key] = s.value
	}
	return items, nil
}

func getMany(t *testing.T, cache *nearcache.Cache[string], keys []string) {
	t.Helper()
	if items, err := cache.GetMany(t.Context(), keys); len(items) != len(keys) || err != nil {
		t.Fatalf("%d of %d items, and %.200v", len(items), len(keys), err)
	}
}

func TestFailSafeRemembersWhatIsLoadedBesideManyDeletions(t *testing.T) {
	for name, lag := range map[string]time.Duration{"during the load": 0, "within SourceLag": time.Second} {
		RunVirtual(t, name, func(t *testing.T) {
			source, keys := &batchSource{value: "v"}, Numbered("k", 100)
			cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), nearcache.Config[string]{
				LoadMany: source.load, TTL: time.Second, SourceLag: lag, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
			})
			deleteOthers := func() {
				if err := cache.DeleteMany(t.Context(), Numbered("other", 2100)); err != nil {
					t.Error(err)
				}
			}
			if lag > 0 {
				deleteOthers()
			} else {
				source.during = deleteOthers
			}
			getMany(t, cache, keys)
			source.down.Store(true)
			time.Sleep(2 * time.Second)
			getMany(t, cache, keys)
		})
	}
}

func TestFailSafeKeepsWhatAFullL1Holds(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		source, popular := &batchSource{value: strings.Repeat("v", 4000)}, Numbered("popular", 20)
		options := OptionsFor(StartRedis(t))
		options.MaxBytes = 2 << 20
		cache := NewCache(t, Open(t, options), nearcache.Config[string]{
			Codec: nearcache.String(), LoadMany: source.load, TTL: 5 * time.Second, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		})
		for rare := range slices.Chunk(Numbered("rare", 1000), 10) {
			for _, keys := range [][]string{popular, rare, popular, rare, popular} {
				getMany(t, cache, keys)
				time.Sleep(time.Millisecond)
			}
		}
		held := slices.DeleteFunc(popular, func(key string) bool { return !InLocal(cache, key) })
		if len(held) < 15 {
			t.Fatalf("L1 holds only %d of the popular items", len(held))
		}
		source.down.Store(true)
		time.Sleep(6 * time.Second)
		getMany(t, cache, held)
	})
}

func TestRefreshInvalidatedKnowsThousandsOfHotItems(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, source, others := StartRedis(t), &batchSource{value: "v"}, Numbered("k", 1500)
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{LoadMany: source.load, DetachedRefresh: true, RefreshInvalidated: 100})
		for range 150 { // nine in ten keys are sampled
			getMany(t, cache, others)
			time.Sleep(time.Millisecond)
		}
		Warm(t, cache, "late", "v")
		readOften(t, cache, "late", "v")
		server.Do(t, "DEL", Prefix+"late")
		if time.Sleep(time.Second); !InLocal(cache, "late") {
			t.Error("the item that became hot last was not read again")
		}
	})
}
