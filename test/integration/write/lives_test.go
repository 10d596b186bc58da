package write_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Lives as people compute them: from the end of a token, which may have come, be a moment away, or be nowhere in sight.
func TestLivesThatAreOverAndThoseWithoutEnd(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	lives := map[string]func() nearcache.EntryOptions{
		"negative":    func() nearcache.EntryOptions { return nearcache.EntryOptions{TTL: -time.Hour} },
		"a moment":    func() nearcache.EntryOptions { return nearcache.EntryOptions{TTL: time.Microsecond} },
		"For nothing": func() nearcache.EntryOptions { return nearcache.For(0) },
		"For -1 s":    func() nearcache.EntryOptions { return nearcache.For(-time.Second) },
		"Until now":   func() nearcache.EntryOptions { return nearcache.Until(time.Now()) },
		"Until 1970":  func() nearcache.EntryOptions { return nearcache.Until(time.Unix(0, 0)) },

		"zero":       func() nearcache.EntryOptions { return nearcache.EntryOptions{} },
		"no end":     func() nearcache.EntryOptions { return nearcache.Until(time.Time{}) },
		"until 9999": func() nearcache.EntryOptions { return nearcache.Until(time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)) },
		"a century":  func() nearcache.EntryOptions { return nearcache.EntryOptions{TTL: 100 * 365 * 24 * time.Hour} },
		"For 1 m":    func() nearcache.EntryOptions { return nearcache.For(time.Minute) },
		"not in L1":  func() nearcache.EntryOptions { return nearcache.EntryOptions{LocalTTL: -1} },
	}
	over := map[string]bool{"negative": true, "a moment": true, "For nothing": true, "For -1 s": true, "Until now": true, "Until 1970": true}
	cache := NewCache(t, client, nearcache.Config[string]{
		Codec: nearcache.String(),
		Load:  func(_ context.Context, key string) (string, error) { return key, nil },
		Entry: func(_, value string) nearcache.EntryOptions { return lives[value]() },
	})
	for life := range lives {
		Check(t, cache.Set(t.Context(), life, "zero"))
		Check(t, cache.Set(t.Context(), life, life))
		if _, ok := Stored(t, server, Prefix+life); ok == over[life] {
			t.Errorf("%s: Set has stored it: %t", life, ok)
		}
		server.Do(t, "DEL", Prefix+life)
		Fence(t, client)
		if over[life] || life == "not in L1" {
			for range 3 {
				Want(t, cache, life, life)
				Fence(t, client)
			}
			if InLocal(cache, life) {
				t.Errorf("%s: L1 holds it", life)
			}
		} else {
			Warm(t, cache, life, life)
		}
		if _, ok := Stored(t, server, Prefix+life); ok == over[life] {
			t.Errorf("%s: a load has stored it: %t", life, ok)
		}
	}
	for life, longest := range map[string]time.Duration{"zero": 10 * time.Minute, "For 1 m": time.Minute, "no end": 10 * time.Minute} {
		if left := Remaining(t, server, Prefix+life); left <= 0 || left > longest {
			t.Errorf("%s: %v are left", life, left)
		}
	}
	if left := Remaining(t, server, Prefix+"until 9999"); left < 9*365*24*time.Hour {
		t.Errorf("until 9999: %v are left", left)
	}
}

// A null in Redis is no pointer to hand out.
func TestNullIsNoItem(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	type item struct{ Name string }
	server.Do(t, "SET", Prefix+"k", " null\n")
	alone := NewCache(t, client, nearcache.Config[*item]{})
	if v, err := alone.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) || v != nil {
		t.Errorf("%v, %v", v, err)
	}
	if items, err := alone.GetMany(t.Context(), []string{"k"}); len(items) != 0 || err != nil {
		t.Errorf("%v, %v", items, err)
	}
	loading := NewCache(t, client, nearcache.Config[*item]{Name: "loading", Prefix: Prefix + "l:",
		Load: func(context.Context, string) (*item, error) { return &item{"loaded"}, nil }})
	server.Do(t, "SET", Prefix+"l:k", "null")
	if v := Get(t, loading, "k"); v.Name != "loaded" {
		t.Errorf("%v", v)
	}
	if value, _ := Stored(t, server, Prefix+"l:k"); value != `{"Name":"loaded"}` {
		t.Errorf("Redis holds %s", value)
	}
}
