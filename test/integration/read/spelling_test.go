package read_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A database finds "Ada" for "ada", and its rows say "Ada". Nobody may remember that there is no "ada"; what really is not there is remembered.
func TestRowsInAnotherSpelling(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	log := new(Logs)
	options := OptionsFor(server)
	options.Logger = log.Logger()
	client := Open(t, options)
	rows := map[string]string{"Ada": "1", "42": "2", "a-b": "3"}
	asked := make(map[string]int)
	config := nearcache.Config[string]{NegativeTTL: time.Hour, LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
		for _, key := range keys {
			asked[key]++
		}
		return rows, nil
	}}
	other, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "tagged:", NegativeTTL: time.Hour, LoadMany: config.LoadMany},
		func(key string) []string { return []string{key[:1]} })
	Check(t, err)
	config.Prefix = Prefix + "plain:"
	plain := NewCache(t, client, config)
	for name, cache := range map[string]interface {
		Get(ctx context.Context, key string, options ...nearcache.ReadOption) (string, error)
		GetMany(ctx context.Context, keys []string, options ...nearcache.ReadOption) (map[string]string, error)
	}{"Cache": plain, "Tagged": other} {
		clear(asked)
		for range 2 {
			if _, err := cache.Get(t.Context(), "ada"); !errors.Is(err, nearcache.ErrNotFound) || !strings.Contains(err.Error(), `"Ada"`) {
				t.Errorf("%s: %v", name, err)
			}
			if items, err := cache.GetMany(t.Context(), []string{"ada", "A-B", "0042", "nobody"}); err != nil || len(items) != 0 {
				t.Errorf("%s: %v, %v", name, items, err)
			}
		}
		if asked["ada"] != 4 || asked["A-B"] != 2 || asked["0042"] != 2 || asked["nobody"] != 1 {
			t.Errorf("%s has asked for %v", name, asked)
		}
	}
	if !strings.Contains(log.String(), "another spelling") {
		t.Errorf("the log says %s", log)
	}
}

// Without a separator, an ordinary ID may begin with the rest of another prefix. So it is not refused, but logged.
func TestPrefixesInEachOther(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	log := new(Logs)
	options := OptionsFor(server)
	options.Logger = log.Logger()
	client := Open(t, options)
	const message = "cache prefixes overlap"
	caches := make(map[string]*nearcache.Cache[string])
	for _, name := range []string{"7:", "8", "81", "8:9"} {
		caches[name] = NewCache(t, client, nearcache.Config[string]{Name: "tenant " + name, Prefix: Prefix + name})
	}
	Check(t, caches["81"].Set(t.Context(), "secret", "x"))
	Want(t, caches["8"], "1secret", "x")
	for _, line := range []string{`cache="tenant 81" other_cache="tenant 8"`, `cache="tenant 8:9" other_cache="tenant 8"`} {
		if !strings.Contains(log.String(), line) {
			t.Errorf("the log does not say %s: %s", line, log)
		}
	}
	if n := strings.Count(log.String(), message); n != 2 {
		t.Errorf("%d lines", n)
	}
}

func TestKeyOfAnInnerCacheIsRefused(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		open := func(prefix string) *nearcache.Cache[string] {
			return NewCache(t, client, nearcache.Config[string]{Name: prefix, Prefix: Prefix + prefix})
		}
		users, logins := open("user:"), open("user:login:")
		open("user:login:4") // lies between the key and the cache that guards it
		Check(t, logins.Set(t.Context(), "42", "secret"))
		_, ofGet := users.Get(t.Context(), "login:42")
		_, ofGetMany := users.GetMany(t.Context(), []string{"login:42"})
		for call, err := range map[string]error{
			"Get":        ofGet,
			"GetMany":    ofGetMany,
			"Set":        users.Set(t.Context(), "login:42", "forged"),
			"Invalidate": users.Invalidate(t.Context(), "login:42"),
		} {
			if !errors.Is(err, nearcache.ErrInvalidKey) {
				t.Errorf("%s: %v", call, err)
			}
		}
		Want(t, logins, "42", "secret")
		Check(t, users.Set(t.Context(), "login", "a user's name"))

		Check(t, logins.Close(t.Context()))
		Check(t, users.Set(t.Context(), "login:7", "free again"))
	})
}
