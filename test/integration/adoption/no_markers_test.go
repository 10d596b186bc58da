package adoption_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	key      = Prefix + "7"
	loadTime = 100 * time.Millisecond
)

// A site is a Redis and a source, whose item "7" is "old".
type site struct {
	*Memory
	source *Source
}

func newSite(t *testing.T) *site {
	return &site{StartMemory(t), NewSource(map[string]string{"7": "old", "8": "other"})}
}

// slowLoad reads first and then takes its time, so that a write can overtake it.
func (s *site) slowLoad(takes time.Duration) func(context.Context, string) (string, error) {
	return func(ctx context.Context, key string) (string, error) {
		defer time.Sleep(takes)
		return s.source.Load(ctx, key)
	}
}

func (s *site) config() nearcache.Config[string] {
	return nearcache.Config[string]{Codec: nearcache.String(), Load: s.slowLoad(loadTime), NoMarkers: true}
}

func (s *site) node(t *testing.T, config nearcache.Config[string]) (*nearcache.Client, *nearcache.Cache[string]) {
	client := Open(t, OptionsFor(s))
	return client, NewCache(t, client, config)
}

// forbidMarkers fails the test if a node sends a marker or a header as a value.
func (s *site) forbidMarkers(t *testing.T) {
	s.Observe(func(command []string) {
		if slices.ContainsFunc(command, func(word string) bool { return strings.HasPrefix(word, "\x00nearcache") }) {
			t.Errorf("a node sent %.100q", command)
		}
	})
}

// wantStored expects a value in the key of the item "7". An empty value means none.
func (s *site) wantStored(t *testing.T, want string) {
	t.Helper()
	if got, _ := StoredBytes(t, s, key); got != want {
		t.Errorf("Redis holds %q, want %q", got, want)
	}
}

func (s *site) wantLoads(t *testing.T, want int64) {
	t.Helper()
	if got := s.source.Loads.Load(); got != want {
		t.Errorf("%d loads, want %d", got, want)
	}
}

func wantAnswer(t *testing.T, answers <-chan Answer, want string) {
	t.Helper()
	if got := <-answers; got.Value != want || got.Err != nil {
		t.Errorf("a read returned %q, %v, want %q", got.Value, got.Err, want)
	}
}

func exclaim(current string, _ bool) (string, error) { return current + "!", nil }

func TestNoMarkersStoresOnlyValues(t *testing.T) {
	type cache = *nearcache.Cache[string]
	keys := []string{"7", "8", "absent"}
	for name, test := range map[string]struct {
		call func(context.Context, cache) error
		want string
	}{
		"Get":     {func(ctx context.Context, c cache) error { _, err := c.Get(ctx, "7"); return err }, "old"},
		"GetFunc": {func(ctx context.Context, c cache) error { _, err := c.GetFunc(ctx, "7", Always("own")); return err }, "own"},
		"GetMany": {func(ctx context.Context, c cache) error { _, err := c.GetMany(ctx, keys); return err }, "old"},
		"Warm": {func(ctx context.Context, c cache) error {
			return c.Warm(ctx, slices.Values(keys), nearcache.BulkOptions{})
		}, "old"},
		"Update": {func(ctx context.Context, c cache) error { _, err := c.Update(ctx, "7", exclaim); return err }, "old!"},
	} {
		for mode, change := range map[string]func(*nearcache.Options){"BCAST": func(*nearcache.Options) {}, "by key": TrackKeys} {
			RunVirtual(t, name+"/"+mode, func(t *testing.T) {
				s := newSite(t)
				s.forbidMarkers(t)
				options, config := OptionsFor(s), s.config()
				change(&options)
				config.Load, config.NegativeTTL = s.slowLoad(2*time.Second), time.Minute
				config.FailSafe.MaxAge = time.Hour
				config.LoadMany = func(context.Context, []string) (map[string]string, error) {
					return map[string]string{"7": "old", "8": "other"}, nil
				}
				c := NewCache(t, Open(t, options), config)
				for range 3 { // after a deletion, a cache with markers would skip the fetch
					Check(t, test.call(t.Context(), c))
					s.wantStored(t, test.want)
					Warm(t, c, "7", test.want)
					Check(t, c.Delete(t.Context(), "7"))
				}
				if ttl := Remaining(t, s, Prefix+"absent"); ttl > 0 {
					t.Errorf("Redis holds an absence for %v", ttl)
				}
			})
		}
	}
}

// Readers go on arriving after MaxStaleness, when they may no longer join the flight.
func TestNoMarkersSharesSlowLoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t)
		config := s.config()
		config.Load = s.slowLoad(3 * time.Second)
		client, c := s.node(t, config)
		var readers sync.WaitGroup
		for range 40 {
			readers.Go(func() { wantAnswer(t, Reading(t.Context(), c, "7"), "old") })
			time.Sleep(100 * time.Millisecond)
		}
		readers.Wait()
		s.wantLoads(t, 1)
		if stats := StatsOf(client); stats.Unstored != 0 {
			t.Errorf("%d loads count as not stored", stats.Unstored)
		}
	})
}

func TestNoMarkersStoresLoadWithoutReader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t)
		config := s.config()
		config.Load = func(ctx context.Context, _ string) (string, error) {
			time.Sleep(3 * time.Second)
			return "late", ctx.Err()
		}
		_, c := s.node(t, config)
		ctx, cancel := context.WithTimeout(t.Context(), loadTime)
		defer cancel()
		if _, err := c.Get(ctx, "7"); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		time.Sleep(4 * time.Second)
		s.wantStored(t, "late")
	})
}

func TestNoMarkersNeverReplacesValue(t *testing.T) {
	RunVirtual(t, "written during the load", func(t *testing.T) {
		s := newSite(t)
		_, c := s.node(t, s.config())
		first := Reading(t.Context(), c, "7")
		time.Sleep(loadTime / 2)
		s.Do(t, "SET", key, "new")
		wantAnswer(t, first, "old")
		s.wantStored(t, "new")
		Want(t, c, "7", "new")
	})
	for _, foreign := range []string{`{"other":"type"}`, "*"} { // a cache with markers would add a header, or replace it
		RunVirtual(t, foreign, func(t *testing.T) {
			s := newSite(t)
			s.forbidMarkers(t)
			config := s.config()
			config.Codec = nearcache.Codec[string]{}
			s.Do(t, "SET", key, foreign)
			_, c := s.node(t, config)
			Want(t, c, "7", "old")
			Want(t, c, "7", "old")
			s.wantStored(t, foreign)
			s.wantLoads(t, 1)
		})
	}
}

func TestNoMarkersReadsOwnWrites(t *testing.T) {
	type invalidation func(context.Context, *nearcache.Client, *nearcache.Cache[string]) error
	for name, invalidate := range map[string]invalidation{
		"Delete": func(ctx context.Context, _ *nearcache.Client, c *nearcache.Cache[string]) error {
			return c.Delete(ctx, "7")
		},
		"Forget": func(ctx context.Context, n *nearcache.Client, _ *nearcache.Cache[string]) error {
			return n.Forget(ctx, key)
		},
		"InvalidatePrefix": func(ctx context.Context, n *nearcache.Client, _ *nearcache.Cache[string]) error {
			return n.InvalidatePrefix(ctx, Prefix)
		},
		"Clear": func(ctx context.Context, _ *nearcache.Client, c *nearcache.Cache[string]) error {
			_, err := c.Clear(ctx, nearcache.BulkOptions{})
			return err
		},
		"drop-in DEL": func(ctx context.Context, n *nearcache.Client, _ *nearcache.Cache[string]) error {
			redis, err := n.Rueidis()
			if err != nil {
				return err
			}
			return redis.Do(ctx, redis.B().Del().Key(key).Build()).Error()
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			s := newSite(t)
			client, c := s.node(t, s.config())
			first := Reading(t.Context(), c, "7")
			time.Sleep(loadTime / 2)
			s.source.Set("7", "new")
			Check(t, invalidate(t.Context(), client, c))
			Want(t, c, "7", "new")
			wantAnswer(t, first, "old")
			s.wantStored(t, "new")
		})
	}
}

// The store reaches Redis after the deletion, and a read gets there before the store is undone.
func TestNoMarkersUndoesOvertakenStore(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t)
		_, c := s.node(t, s.config())
		store, undo := NewCheckpoint(t), NewCheckpoint(t)
		store.Arm()
		undo.Arm()
		s.Observe(func(command []string) {
			switch {
			case command[0] == "SET":
				store.Pass()
			case strings.HasPrefix(command[0], "EVAL"):
				undo.Pass()
			}
		})
		first := Reading(t.Context(), c, "7")
		Receive(t, "the store", store.Reached)
		s.source.Set("7", "new")
		Check(t, c.Delete(t.Context(), "7"))
		store.Release()
		Receive(t, "the undo", undo.Reached)
		s.wantStored(t, "old")
		second := Reading(t.Context(), c, "7")
		time.Sleep(loadTime / 2)
		undo.Release()
		wantAnswer(t, first, "old")
		wantAnswer(t, second, "new")
		s.wantStored(t, "new")
	})
}

func TestNoMarkersUpdateStartsOverAfterOwnDelete(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t)
		_, c := s.node(t, s.config())
		time.AfterFunc(loadTime/2, func() {
			s.source.Set("7", "new")
			Check(t, c.Delete(t.Context(), "7"))
		})
		_, err := c.Update(t.Context(), "7", exclaim)
		Check(t, err)
		s.wantStored(t, "new!")
	})
}

// Another program deletes the empty key during a load, which causes no push.
func TestNoMarkersAfterUnseenDeletion(t *testing.T) {
	overtake := func(t *testing.T, s *site, commit func()) (*nearcache.Client, *nearcache.Cache[string]) {
		client, c := s.node(t, s.config())
		Reading(t.Context(), c, "7")
		time.Sleep(loadTime / 2)
		commit()
		s.Do(t, "DEL", key)
		return client, c
	}
	RunVirtual(t, "the old value is stored, as documented", func(t *testing.T) {
		s := newSite(t)
		overtake(t, s, func() { s.source.Set("7", "new") })
		time.Sleep(loadTime)
		s.wantStored(t, "old")
	})
	RunVirtual(t, "Fresh", func(t *testing.T) {
		s := newSite(t)
		_, c := overtake(t, s, func() { s.source.Set("7", "new") })
		Want(t, c, "7", "new", nearcache.Fresh())
		Want(t, c, "7", "new")
	})
	RunVirtual(t, "Fence", func(t *testing.T) {
		s := newSite(t)
		client, c := overtake(t, s, func() { s.source.Set("7", "new") })
		Fence(t, client)
		Want(t, c, "7", "new")
	})
	RunVirtual(t, "Fresh after a removal", func(t *testing.T) {
		s := newSite(t)
		_, c := overtake(t, s, func() { s.source.Delete("7") })
		if value, err := c.Get(t.Context(), "7", nearcache.Fresh()); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("the read returned %q, %v", value, err)
		}
		s.wantStored(t, "")
	})
	RunVirtual(t, "constant Fresh reads cost one more load", func(t *testing.T) {
		s := newSite(t)
		config := s.config()
		config.Load = func(ctx context.Context, key string) (string, error) {
			_, err := s.slowLoad(loadTime)(ctx, key)
			return time.Now().String(), err
		}
		_, c := s.node(t, config)
		var readers sync.WaitGroup
		for range 100 {
			readers.Go(func() { Check(t, (<-Reading(t.Context(), c, "7", nearcache.Fresh())).Err) })
			time.Sleep(loadTime / 7)
		}
		readers.Wait()
		s.wantLoads(t, 2)
	})
}

func TestNoMarkersKeepsAbsenceForTheBound(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t)
		s.forbidMarkers(t)
		config := s.config()
		config.NegativeTTL = time.Hour
		client, c := s.node(t, config)
		s.source.Delete("7")
		for range 3 {
			if _, err := c.Get(t.Context(), "7"); !errors.Is(err, nearcache.ErrNotFound) {
				t.Fatal(err)
			}
		}
		s.wantLoads(t, 1)
		if stats := StatsOf(client); stats.Unstored != 0 {
			t.Errorf("%d absences count as not stored", stats.Unstored)
		}
		s.source.Set("7", "new")
		s.Do(t, "DEL", key)
		time.Sleep(nearcache.DefaultMaxStaleness - loadTime + time.Millisecond)
		Want(t, c, "7", "new")

		if _, err := c.Get(t.Context(), "9"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Fatal(err)
		}
		s.source.Set("9", "inserted")
		Want(t, c, "9", "inserted", nearcache.Fresh())
		Want(t, c, "9", "inserted")
	})
}

func TestNoMarkersBesideMarkers(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t)
		config := s.config()
		_, without := s.node(t, config)
		config.NoMarkers, config.NegativeTTL = false, time.Minute
		_, with := s.node(t, config)
		leased := Reading(t.Context(), with, "7")
		time.Sleep(loadTime / 2)
		Want(t, without, "7", "old")
		wantAnswer(t, leased, "old")
		for _, c := range []*nearcache.Cache[string]{with, without} {
			if _, err := c.Get(t.Context(), "absent"); !errors.Is(err, nearcache.ErrNotFound) {
				t.Fatal(err)
			}
		}
		s.wantLoads(t, 2)

		// A lease that begins during an unmarked load keeps the key.
		Check(t, with.Delete(t.Context(), "7"))
		time.Sleep(loadTime)
		unmarked := Reading(t.Context(), without, "7")
		time.Sleep(loadTime / 2)
		s.source.Set("7", "new")
		Want(t, with, "7", "new")
		wantAnswer(t, unmarked, "old")
		synctest.Wait()
		if got, _ := Stored(t, s, key); got != "new" {
			t.Errorf("Redis holds %q", got)
		}
	})
}

func TestNoMarkersRefusesFeaturesWithMarkers(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		type config = nearcache.Config[string]
		for field, c := range map[string]config{
			"Version":              {Version: "2"},
			"Store":                {Store: func(context.Context, string, string) error { return nil }},
			"SourceLag":            {SourceLag: time.Second},
			"RefreshAhead":         {RefreshAhead: 0.2},
			"StaleWhileRevalidate": {StaleWhileRevalidate: time.Second},
		} {
			c.Name, c.Prefix, c.Load, c.NoMarkers = "test", Prefix, Always(""), true
			_, err := nearcache.New(client, c)
			Mentions(t, err, "Config."+field, "NoMarkers")
		}
		_, err := nearcache.NewTagged(client, config{Name: "test", Prefix: Prefix, NoMarkers: true}, func(string) []string { return nil })
		Mentions(t, err, "NoMarkers", "tags")
	})
}
