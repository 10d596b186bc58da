package models_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

type role struct {
	Permissions []string
	Limits      map[string]int
}

func loadRole(context.Context, string) (*role, error) {
	return &role{append(make([]string, 0, 8), "read", "list", "comment"), map[string]int{"a": 1}}, nil
}

type roleReader interface {
	Get(context.Context, string, ...nearcache.ReadOption) (*role, error)
}

func roleCaches(t *testing.T, client *nearcache.Client) []roleReader {
	computed, err := derived.New(client, derived.Config[string, *role]{Name: "computed", Compute: loadRole})
	Check(t, err)
	return []roleReader{NewCache(t, client, nearcache.Config[*role]{Name: "roles", Load: loadRole}), computed}
}

func TestAppendReachesNoOtherReader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		mirrored, err := mirror.New(t.Context(), client, mirror.Config[*role]{Name: "mirrored", Prefix: Prefix})
		Check(t, err)
		withoutRedis := nearcachetest.NewClient(t, nearcache.Options{Bus: new(broadcast.Bus)})
		for i, cache := range append(slices.Concat(roleCaches(t, client), roleCaches(t, withoutRedis)), mirrored) {
			for range 3 { // a load, a fetch and a hit
				r, err := cache.Get(t.Context(), "member")
				Check(t, err)
				if len(r.Permissions) != 3 || cap(r.Permissions) != 3 {
					t.Errorf("cache %d: %v has room for %d", i, r.Permissions, cap(r.Permissions))
				}
				time.Sleep(time.Second)
			}
		}
	})
}

// A slowValue takes virtual time to measure.
type slowValue struct{ N int }

var slowMeasurements atomic.Int64

func (slowValue) HeapBytes() int64 {
	time.Sleep(time.Millisecond)
	slowMeasurements.Add(1)
	return 0
}

func TestValuesAreReadBeforeGetManyReturns(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var entries atomic.Int64
		cache := newCache(t, nearcache.Config[slowValue]{
			FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
			Entry:    func(string, slowValue) (o nearcache.EntryOptions) { entries.Add(1); return o },
		})
		Check(t, cache.SetMany(t.Context(), map[string]slowValue{"a": {}, "b": {}}))
		time.Sleep(time.Second)
		Check(t, errorOf(cache.GetMany(t.Context(), []string{"a", "b"})))
		before := slowMeasurements.Load() + entries.Load()
		time.Sleep(time.Second)
		if late := slowMeasurements.Load() + entries.Load() - before; late != 0 || !InLocal(cache, "a") {
			t.Errorf("%d late reads; in L1: %v", late, InLocal(cache, "a"))
		}
	})
}

type recordingTest struct {
	testing.TB
	failures []string
}

func (r *recordingTest) Errorf(format string, args ...any) {
	r.failures = append(r.failures, fmt.Sprintf(format, args...))
}

func TestModifiedValueFailsTheUsersTest(t *testing.T) {
	for name, test := range map[string]struct {
		use      func(*role)
		failures int
	}{
		"append":  {func(r *role) { _ = append(r.Permissions, "admin") }, 0},
		"sort":    {func(r *role) { slices.Sort(r.Permissions) }, 2},
		"counter": {func(r *role) { r.Limits["a"]++ }, 2},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			users := &recordingTest{TB: t}
			client := nearcachetest.NewRedis(t).NewClient(users, nearcache.Options{Prefixes: []string{Prefix}})
			for _, cache := range roleCaches(t, client) {
				for range 4 {
					r, err := cache.Get(t.Context(), "member")
					Check(t, err)
					test.use(r)
					time.Sleep(time.Second)
				}
			}
			if len(users.failures) != test.failures {
				t.Fatalf("failures: %q", users.failures)
			}
			if test.failures > 0 {
				Mentions(t, errors.New(users.failures[0]), `"roles"`, "Config.Clone")
			}
		})
	}
}

func TestPagesThatShareAnInputAreKept(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		options := OptionsFor(StartMemory(t))
		options.MaxBytes = 4 << 20
		client := Open(t, options)
		menus := NewCache(t, client, nearcache.Config[[]string]{})
		Check(t, menus.Set(t.Context(), "main", Numbered("a category with the number ", 4000)))
		time.Sleep(time.Second)
		pages, err := derived.New(client, derived.Config[int, map[string]any]{
			Name: "pages",
			Compute: func(ctx context.Context, id int) (map[string]any, error) {
				menu, err := menus.Get(ctx, "main")
				return map[string]any{"id": id, "menu": menu}, err
			},
		})
		Check(t, err)
		for i := range 400 {
			Check(t, errorOf(pages.Get(t.Context(), i%200)))
			time.Sleep(time.Millisecond)
		}
		if n := pages.Stats().Computations; n != 200 {
			t.Errorf("200 pages took %d computations", n)
		}
	})
}
