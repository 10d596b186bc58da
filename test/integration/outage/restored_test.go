package outage_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A crashSite is a Redis that can return to a snapshot, and a database whose rows all have one value.
type crashSite struct {
	*Memory
	t     *testing.T
	row   atomic.Pointer[string]
	loads atomic.Int64
	logs  Logs
}

func newCrashSite(t *testing.T) *crashSite {
	s := &crashSite{Memory: StartMemory(t), t: t}
	s.row.Store(new("old"))
	return s
}

func (s *crashSite) load(context.Context, string) (string, error) {
	s.loads.Add(1)
	return *s.row.Load(), nil
}

func (s *crashSite) client() *nearcache.Client {
	options := OptionsFor(s.Memory)
	options.Logger = s.logs.Logger()
	return Open(s.t, options)
}

func (s *crashSite) open(config nearcache.Config[string]) *nearcache.Cache[string] {
	return NewCache(s.t, s.client(), config)
}

// crash changes all rows, lets another program invalidate them, and returns Redis to the state before that.
func (s *crashSite) crash() {
	time.Sleep(time.Second)
	saved := s.Server.Snapshot()
	s.row.Store(new("new"))
	s.Do(s.t, "FLUSHALL")
	s.Server.Restart(saved)
	time.Sleep(5 * time.Second) // the nodes connect again
	s.loads.Store(0)
}

func TestCrashBringsNoLoadedValueBack(t *testing.T) {
	for name, config := range map[string]nearcache.Config[string]{
		"the default codec": {},
		"another codec":     {Codec: nearcache.String()},
		"a version":         {Version: "2"},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			s := newCrashSite(t)
			config.Load, config.Store = s.load, func(context.Context, string, string) error { return nil }
			running := s.open(config)
			Warm(t, running, "loaded", "old")
			Check(t, running.Set(t.Context(), "saved", "old"))
			s.crash()

			Want(t, running, "loaded", "new")
			later := s.open(config)
			for range 3 {
				for _, cache := range []*nearcache.Cache[string]{later, running} {
					Want(t, cache, "loaded", "new", nearcache.BypassL1)
					Want(t, cache, "saved", "new", nearcache.BypassL1)
				}
			}
			if s.loads.Load() != 2 {
				t.Errorf("two items were loaded %d times", s.loads.Load())
			}
			if why := later.Explain(t.Context(), "saved").String(); !strings.Contains(why, "from a snapshot") {
				t.Errorf("Explain says: %s", why)
			}
			if n := strings.Count(s.logs.String(), snapshotLog); n != 2 {
				t.Errorf("two nodes have logged the restart %d times", n)
			}
		})
	}
}

func TestCrashBringsNoTaggedItemBack(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newCrashSite(t)
		items := NewTagged(t, s.client(), nearcache.Config[string]{Load: s.load})
		WantTagged(t, items, "a/loaded", "old")
		Check(t, items.Set(t.Context(), "a/written", "old"))
		s.crash()
		WantTagged(t, items, "a/loaded", "new")
		WantTagged(t, items, "a/written", "new")
	})
}

// writeInThreeWays calls Set, SetMany and Update, and returns their keys.
func writeInThreeWays(t *testing.T, cache *nearcache.Cache[string], value string) []string {
	Check(t, cache.Set(t.Context(), "Set", value))
	Check(t, cache.SetMany(t.Context(), map[string]string{"SetMany": value}))
	_, err := cache.Update(t.Context(), "Update", func(string, bool) (string, error) { return value, nil })
	Check(t, err)
	return []string{"Set", "SetMany", "Update"}
}

func TestCrashBringsNoWrittenCopyBack(t *testing.T) {
	for name, codec := range map[string]nearcache.Codec[string]{"JSON": {}, "another codec": nearcache.String()} {
		RunVirtual(t, name, func(t *testing.T) {
			s := newCrashSite(t)
			rows := s.open(nearcache.Config[string]{Load: s.load, Codec: codec})
			keys := writeInThreeWays(t, rows, "old")
			Check(t, s.open(nearcache.Config[string]{LoadPerCall: true, Codec: codec}).Set(t.Context(), "job", "old"))
			s.crash()
			for _, key := range append(keys, "job") {
				Want(t, rows, key, "new")
			}
		})
	}
}

func TestRestartLosesNoOnlyCopy(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newCrashSite(t)
		carts := s.open(nearcache.Config[string]{})
		_, err := carts.GetFunc(t.Context(), "Update", s.load)
		Check(t, err)
		keys := writeInThreeWays(t, carts, "only copy")
		s.Do(t, "SET", Prefix+"foreign", `"only copy"`+"\n")
		rows := s.open(nearcache.Config[string]{Load: s.load})
		Want(t, rows, "loaded", "old")
		s.crash()
		for _, key := range append(keys, "foreign") {
			if got, err := carts.GetFunc(t.Context(), key, s.load); got != "only copy" {
				t.Errorf("%s is %q, %v", key, got, err)
			}
			Want(t, rows, key, "only copy") // a loader trusts a value without a stamp
		}
		Want(t, s.open(nearcache.Config[string]{}), "loaded", "old") // this cache could not load it
	})
}

// Only some calls of this cache have a loader. The others cannot replace a value, so they must not lose it.
func TestRestoredValueAnswersOnlyCallsWithoutALoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newCrashSite(t)
		cache := s.open(nearcache.Config[string]{})
		for _, key := range []string{"read", "updated"} {
			_, err := cache.GetFunc(t.Context(), key, s.load)
			Check(t, err)
		}
		s.crash()
		Want(t, cache, "read", "old")
		if got, err := cache.GetFunc(t.Context(), "read", s.load); got != "new" {
			t.Errorf("GetFunc returned %q, %v", got, err)
		}
		extend := func(text string, _ bool) (string, error) { return text + "er", nil }
		if got, err := cache.Update(t.Context(), "updated", extend); got != "older" {
			t.Errorf("Update returned %q, %v", got, err)
		}
	})
}

func TestNoLoadFindsNoRestoredValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newCrashSite(t)
		cache := s.open(nearcache.Config[string]{Load: s.load})
		Want(t, cache, "k", "old")
		s.crash()
		if got, err := cache.Get(t.Context(), "k", nearcache.NoLoad()); !errors.Is(err, nearcache.ErrNotCached) {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

func TestFullRedisLosesOnlyItsRestoredValues(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newCrashSite(t)
		Check(t, s.open(nearcache.Config[string]{Version: "1"}).Set(t.Context(), "shared", "only copy"))
		cache := s.open(nearcache.Config[string]{Load: s.load})
		Want(t, cache, "alone", "old")
		Want(t, cache, "shared", "old")
		s.crash()
		s.Server.SetFull(true)
		for key, want := range map[string]bool{"alone": false, "shared": true} {
			Want(t, cache, key, "new")
			time.Sleep(time.Second)
			if _, kept := Stored(t, s.Memory, Prefix+key); kept != want {
				t.Errorf("Redis holds %q: %t", key, kept)
			}
		}
	})
}

// Redis freezes between a batch's fetch and the question about its snapshot.
func TestUnansweredQuestionDelaysABatchOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s, keys := newCrashSite(t), Numbered("k", 50)
		_, err := s.open(nearcache.Config[string]{Load: s.load}).GetMany(t.Context(), keys)
		Check(t, err)
		s.crash()

		route := s.Server.NewRoute()
		cache := NewCache(t, Open(t, nearcache.Options{Prefixes: []string{Prefix}, Redis: route.Option()}),
			nearcache.Config[string]{Load: s.load, Codec: nearcache.JSON[string]()})
		var questions atomic.Int64
		route.Observe(func(command []string) {
			if slices.Equal(command, []string{"INFO", "all"}) && questions.Add(1) == 1 {
				go route.Freeze(memory.All)
			}
		})
		route.SetLatency(time.Millisecond)
		defer route.Freeze(memory.None)
		began := time.Now()
		items, err := cache.GetMany(t.Context(), keys)
		Check(t, err)
		for key, value := range items {
			if value != "new" {
				t.Errorf("%s is %q", key, value)
			}
		}
		if took := time.Since(began); took > 5*nearcache.DefaultRemoteTimeout || questions.Load() != 1 {
			t.Errorf("the batch took %v, and asked %d times", took, questions.Load())
		}
	})
}
