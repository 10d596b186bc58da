package outage_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// loadInserted finds no row before the crash.
func (s *crashSite) loadInserted(ctx context.Context, key string) (string, error) {
	if row, err := s.load(ctx, key); row != "old" {
		return row, err
	}
	return "", nearcache.ErrNotFound
}

func (s *crashSite) loadNothing(context.Context, string) (string, error) {
	s.loads.Add(1)
	return "", nearcache.ErrNotFound
}

func wantNone(t *testing.T, cache cachetest.Items[string], keys []string, options ...nearcache.ReadOption) {
	t.Helper()
	if found, err := cache.GetMany(t.Context(), keys, options...); len(found) > 0 || err != nil {
		t.Fatalf("got %v, %v", found, err)
	}
}

func TestCrashBringsNoNotFoundResultBack(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newCrashSite(t)
		config := nearcache.Config[string]{Load: s.loadInserted, NegativeTTL: time.Hour}
		running, tagged := s.open(config), NewTagged(t, s.client(), config)
		for range 2 { // the second read fills L1
			wantNone(t, running, []string{"running", "later", "batch 1", "batch 2", "updated", "looked up"})
			wantNone(t, tagged, []string{"7/tagged"})
		}
		s.crash()

		Want(t, running, "running", "new")
		WantTagged(t, tagged, "7/tagged", "new")
		later := s.open(config)
		Want(t, later, "later", "new")
		if found, err := later.GetMany(t.Context(), []string{"batch 1", "batch 2"}); len(found) != 2 {
			t.Errorf("GetMany returned %v, %v", found, err)
		}
		extend := func(text string, _ bool) (string, error) { return text + "er", nil }
		if got, err := later.Update(t.Context(), "updated", extend); got != "newer" {
			t.Errorf("Update returned %q, %v", got, err)
		}
		if _, err := later.Get(t.Context(), "looked up", nearcache.NoLoad()); !errors.Is(err, nearcache.ErrNotCached) {
			t.Errorf("NoLoad returned %v", err)
		}
	})
}

func TestRestoredAbsenceAnswersOnlyCallsWithoutALoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newCrashSite(t)
		cache := s.open(nearcache.Config[string]{NegativeTTL: time.Hour})
		if _, err := cache.GetFunc(t.Context(), "k", s.loadInserted); !errors.Is(err, nearcache.ErrNotFound) {
			t.Fatal(err)
		}
		s.crash()
		wantNone(t, cache, []string{"k"})
		if got, err := cache.GetFunc(t.Context(), "k", s.loadInserted); got != "new" {
			t.Errorf("GetFunc returned %q, %v", got, err)
		}
	})
}

// Each case makes a new result look older than it is.
func TestMissingRowsAreCachedAgainAfterACrash(t *testing.T) {
	for name, c := range map[string]struct {
		jitter      float64
		limit       time.Duration
		options     []nearcache.ReadOption
		loadsPerKey int64
	}{
		"all defaults":           {loadsPerKey: 1},
		"Jitter":                 {jitter: 0.5, loadsPerKey: 2},
		"LimitTTL":               {limit: time.Minute, loadsPerKey: 1},
		"a batch that skips TTL": {options: []nearcache.ReadOption{nearcache.NoStore}, loadsPerKey: 1},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			s, keys := newCrashSite(t), Numbered("k", 10)
			s.Do(t, "SET", "another key", "makes the snapshot count")
			s.crash()
			cache := s.open(nearcache.Config[string]{
				NegativeTTL: 24 * time.Hour, Jitter: c.jitter,
				Load: func(ctx context.Context, key string) (string, error) {
					if c.limit > 0 {
						nearcache.LimitTTL(ctx, key, c.limit)
					}
					return s.loadNothing(ctx, key)
				},
			})
			wantNone(t, cache, keys)
			for range 10 {
				time.Sleep(10 * time.Millisecond)
				wantNone(t, cache, keys, append(c.options, nearcache.BypassL1)...)
			}
			if most := c.loadsPerKey * int64(len(keys)); s.loads.Load() > most {
				t.Errorf("%d loads, want at most %d", s.loads.Load(), most)
			}
		})
	}
}

func TestPromotionKeepsNotFoundResults(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newCrashSite(t)
		s.Server.StartBacklog()
		cache := s.open(nearcache.Config[string]{Load: s.loadNothing, NegativeTTL: time.Hour})
		wantNone(t, cache, []string{"k"})
		time.Sleep(time.Minute)
		s.Server.Promote(s.Server.Snapshot())
		time.Sleep(5 * time.Second)
		wantNone(t, cache, []string{"k"}, nearcache.BypassL1)
		if s.loads.Load() != 1 {
			t.Errorf("%d loads", s.loads.Load())
		}
	})
}
