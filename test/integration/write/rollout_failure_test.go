package write_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Whatever keeps a new release from storing its version, the old release's version stays, with its TTL.
func TestRolloutKeepsTheOtherVersion(t *testing.T) {
	t.Parallel()
	failure := errors.New("no such column")
	returning := func(err error) func(context.Context, string) (string, error) {
		return func(context.Context, string) (string, error) { return "", err }
	}
	for name, config := range map[string]nearcache.Config[string]{
		"failure":   {Load: returning(failure)},
		"absence":   {Load: returning(nearcache.ErrNotFound), NegativeTTL: time.Hour},
		"panic":     {Load: func(context.Context, string) (string, error) { panic(failure) }},
		"timeout":   {Load: func(ctx context.Context, _ string) (string, error) { <-ctx.Done(); return "", ctx.Err() }},
		"oversized": {Load: Always("too long"), MaxValueBytes: 3},
		"NoStore":   {Load: Always("new"), Entry: func(string, string) nearcache.EntryOptions { return nearcache.For(0) }},
		"batch":     {LoadMany: func(context.Context, []string) (map[string]string, error) { return nil, failure }},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			older := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Version: "1", TTL: time.Minute})
			config.Version = "2"
			newer := NewCache(t, Open(t, OptionsFor(server)), config)
			Check(t, older.SetMany(t.Context(), map[string]string{"a": "old", "b": "old"}))
			expiry := time.Now().Add(time.Minute)
			for call, do := range map[string]func(){
				"Get":     func() { _, _ = newer.Get(t.Context(), "a") },
				"GetMany": func() { _, _ = newer.GetMany(t.Context(), []string{"a", "b"}) },
				"Update": func() {
					_, _ = newer.Update(t.Context(), "a", func(string, bool) (string, error) { return "", failure })
				},
			} {
				do()
				for _, key := range []string{"a", "b"} {
					Want(t, older, key, "old", nearcache.Fresh())
					if off := time.Until(expiry) - Remaining(t, server, Prefix+key); off.Abs() > 20*time.Millisecond {
						t.Errorf("after %s, the TTL of %q is off by %v", call, key, off)
					}
				}
			}
		})
	}
}

func TestRolloutRestoresNoDeletedVersion(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		older := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Version: "1"})
		newer := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Version: "2", Load: func(ctx context.Context, key string) (string, error) {
			return "", errors.Join(older.Delete(ctx, key), errors.New("no such column"))
		}})
		Check(t, older.Set(t.Context(), "k", "old"))
		_, err := newer.Get(t.Context(), "k")
		Mentions(t, err, "no such column")
		if held, ok := Stored(t, server, Prefix+"k"); ok {
			t.Errorf("Redis holds %q", held)
		}
	})
}
