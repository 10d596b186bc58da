package client_test

import (
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func wantInvalidKey(t *testing.T, err error, words ...string) {
	t.Helper()
	if !errors.Is(err, nearcache.ErrInvalidKey) {
		t.Fatalf("got %v, want ErrInvalidKey", err)
	}
	Mentions(t, err, words...)
}

func wantAbsent(t *testing.T, cache *nearcache.Cache[string], key string) {
	t.Helper()
	if value, err := cache.Get(t.Context(), key); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("%q is %q, %v; want ErrNotFound", key, value, err)
	}
}

func TestInvalidatePrefixOfACacheSparesOnlyCopies(t *testing.T) {
	t.Parallel()
	users := nearcache.Config[string]{Name: "users", Prefix: Prefix + "user:", Load: FromSource}
	logins := nearcache.Config[string]{Name: "logins", Prefix: Prefix + "user:login:", TTL: nearcache.DefaultTTL}
	RunVirtual(t, "a cache", func(t *testing.T) {
		client, _, _ := openLogged(t, nil)
		outer, inner := NewCache(t, client, users), NewCache(t, client, logins)
		Check(t, errorOf(inner.GetFunc(t.Context(), "guest", FromSource))) // that may be a default, and no reload
		Check(t, inner.Set(t.Context(), "7", "ada"))
		wantInvalidKey(t, client.InvalidatePrefix(t.Context(), users.Prefix), `"users"`, `"logins"`, "Clear")
		wantInvalidKey(t, client.InvalidatePrefix(t.Context(), Prefix+"user"), `"users"`, `"logins"`, "Clear")
		Check(t, errorOf(outer.Clear(t.Context(), nearcache.BulkOptions{})))
		Want(t, inner, "7", "ada", nearcache.Fresh())
	})
	RunVirtual(t, "tagged caches", func(t *testing.T) {
		client, _, _ := openLogged(t, nil)
		Check(t, errorOf(nearcache.NewTagged(client, users, Tenants)))
		inner, err := nearcache.NewTagged(client, logins, Tenants)
		Check(t, err)
		Check(t, inner.Set(t.Context(), "7/a", "ada"))
		wantInvalidKey(t, client.InvalidatePrefix(t.Context(), users.Prefix), `"users"`, `"logins"`)
		WantTagged(t, inner, "7/a", "ada", nearcache.Fresh())
		Check(t, client.InvalidatePrefix(t.Context(), logins.Prefix)) // its tags and items are no other cache
	})
	RunVirtual(t, "the logins are meant", func(t *testing.T) {
		client, _, _ := openLogged(t, nil)
		NewCache(t, client, users)
		inner := NewCache(t, client, logins)
		for _, prefix := range []string{Prefix, Prefix + "user:login", logins.Prefix, logins.Prefix + "7"} {
			Check(t, inner.Set(t.Context(), "7", "ada"))
			Check(t, client.InvalidatePrefix(t.Context(), prefix))
			wantAbsent(t, inner, "7")
		}
	})
	RunVirtual(t, "an inner cache with a loader", func(t *testing.T) {
		client, _, _ := openLogged(t, nil)
		NewCache(t, client, users)
		NewCache(t, client, nearcache.Config[string]{Name: "emails", Prefix: users.Prefix + "email:", Load: FromSource})
		Check(t, client.InvalidatePrefix(t.Context(), users.Prefix))
	})
}

func TestClearSparesOtherTypes(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, nearcache.Config[string]{Prefix: Prefix})
	Check(t, cache.Set(t.Context(), "42", "ada"))
	server.Do(t, "HSET", Prefix+"42:cart", "book", "1")
	server.Do(t, "RPUSH", Prefix+"42:inbox", "hello")
	others := func() int64 {
		n, err := new(server.Do(t, "EXISTS", Prefix+"42:cart", Prefix+"42:inbox")).AsInt64()
		Check(t, err)
		return n
	}

	removed, err := cache.Clear(t.Context(), nearcache.BulkOptions{})
	if removed != 1 || err != nil || others() != 2 {
		t.Errorf("Clear returned %d, %v, and left %d of 2 other keys", removed, err, others())
	}
	wantAbsent(t, cache, "42")

	Check(t, client.InvalidatePrefix(t.Context(), Prefix))
	if n := others(); n != 0 {
		t.Errorf("InvalidatePrefix has left %d keys of other types", n)
	}
}

func TestForgetFailsForAPatternAndErasesItsKeys(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, _, logs := openLogged(t, nil)
		cache := NewCache(t, client, nearcache.Config[string]{Prefix: Prefix})
		for _, key := range []string{"42:*", "*:address", "*"} {
			Check(t, cache.SetMany(t.Context(), map[string]string{key: "meant literally", "7": "v"}))
			err := client.Forget(t.Context(), Prefix+key, Prefix+"7")
			wantInvalidKey(t, err, "not a pattern", "do not call Forget again", "before the * to InvalidatePrefix")
			if failures := KeyErrorsOf(t, err); len(failures) != 1 || failures[Prefix+key] == nil {
				t.Errorf("the failures are %v, want only that of %q", failures, key)
			}
			wantAbsent(t, cache, key)
			wantAbsent(t, cache, "7")
		}
		wantWarnings(t, logs)
	})
}

// A program that retries until it gets nil or ErrInvalidKey must not stop before its item is erased.
func TestForgetReportsAStarOnlyAfterErasing(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openUnlisted(t, nil)
		cache := cacheAt(t, client, "perm:")
		Check(t, cache.Set(t.Context(), "alice:*:read", "yes"))
		server.Refuse(memory.All)
		server.Cut(memory.All)
		err := client.Forget(t.Context(), "perm:alice:*:read")
		if err == nil || errors.Is(err, nearcache.ErrInvalidKey) {
			t.Errorf("during an outage: %v", err)
		}
		server.Refuse(memory.None)
		time.Sleep(time.Minute)
		wantInvalidKey(t, client.Forget(t.Context(), "perm:alice:*:read"), "meant literally")
		if value, ok := Stored(t, server, "perm:alice:*:read"); ok {
			t.Errorf("Redis holds %q", value)
		}
	})
}

func TestAStarInTheKeyOrPrefixOfACacheIsNoPattern(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, _, _ := openLogged(t, nil)
		const prefix = Prefix + "*:host:"
		cache := NewCache(t, client, nearcache.Config[string]{Prefix: prefix})
		for key, erase := range map[string]func() error{
			"ada*":          func() error { return client.Forget(t.Context(), prefix+"ada*") },
			"*.example.com": func() error { return client.Forget(t.Context(), prefix+"*.example.com") },
			"role:*":        func() error { return client.Invalidate(t.Context(), prefix+"role:*") },
			"eu:1":          func() error { return client.InvalidatePrefix(t.Context(), prefix+"eu:") },
			"us:1":          func() error { return client.InvalidatePrefix(t.Context(), Prefix+"*:") },
		} {
			Check(t, cache.Set(t.Context(), key, "v"))
			Check(t, erase())
			wantAbsent(t, cache, key)
		}
		wantInvalidKey(t, client.Forget(t.Context(), prefix+"eu:*"), "not a pattern")
		wantInvalidKey(t, client.InvalidatePrefix(t.Context(), prefix+"*:1"), "not a pattern")
	})
}
