package write_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Redis is the only place that has the values of a cache without a loader: a deletion that was pending must not take
// what was written after it.
func TestKeptDeletionSparesWhatWasWrittenSince(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, nearcache.Config[string]{Name: "test", Prefix: Prefix, Codec: nearcache.String()})
	delivery := NewCheckpoint(t)
	tagged, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "tagged:", TTL: nearcache.DefaultTTL, Codec: nearcache.String()}, func(string) []string {
		delivery.Pass() // whoever delivers the deletion of a tagged item asks for its tags
		return []string{"t"}
	})
	Check(t, err)

	server.Kill()
	AwaitDown(t, client)
	for _, err := range []error{tagged.Delete(t.Context(), "k"), cache.Delete(t.Context(), "k"), cache.Delete(t.Context(), "many")} {
		if !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("without Redis: %v", err)
		}
	}
	delivery.Arm()
	Check(t, server.Restart(t.Context()))
	<-delivery.Reached // all deletions are about to be sent

	Eventually(t, "Redis takes a value", func() bool { return cache.Set(t.Context(), "k", "v") == nil })
	Check(t, cache.SetMany(t.Context(), map[string]string{"many": "v"}))
	Check(t, tagged.Set(t.Context(), "k", "v"))
	delivery.Release()
	Eventually(t, "all deletions are delivered", func() bool { return client.Stats().Undelivered.Keys == 0 })
	Want(t, cache, "k", "v")
	Want(t, cache, "many", "v")
	if value, err := tagged.Get(t.Context(), "k"); value != "v" || err != nil {
		t.Errorf("of a tagged item: %q, %v", value, err)
	}
}

// A deletion is refused for want of a right. Who may write the key can write it all the same, and the deletion does not come later.
func TestWriteAfterADeletionThatIsRefused(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String()})
	writes := map[string]func(key string) error{
		"Set":     func(key string) error { return cache.Set(t.Context(), key, "new") },
		"SetMany": func(key string) error { return cache.SetMany(t.Context(), map[string]string{key: "new"}) },
	}
	server.Do(t, "ACL", "SETUSER", "default", "-del")
	for name, write := range writes {
		server.Do(t, "SET", Prefix+name, "old")
		if err := cache.Delete(t.Context(), name); !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("Delete: %v", err)
		}
		if err := write(name); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		Want(t, cache, name, "new")
	}
	Check(t, client.Close(Bounded(t))) // it would report a deletion that still waits
	for name := range writes {
		if value, _ := Stored(t, server, Prefix+name); value != "new" {
			t.Errorf("after %s Redis holds %q", name, value)
		}
	}
}

// Of many deletions that Redis refuses for want of a right, few are tried until it takes one.
func TestRefusedDeletionsArePaced(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String()})
	server.Do(t, "ACL", "SETUSER", "default", "-del")
	keys := make([]string, 1000)
	for i := range keys {
		keys[i] = fmt.Sprint(i)
	}
	if err := cache.DeleteMany(t.Context(), keys); !errors.Is(err, nearcache.ErrPending) {
		t.Fatalf("%.300v", err)
	}
	refused := func() int { return Rejected(t, server, "del") }
	before := refused()
	Eventually(t, "Redis is asked again", func() bool { return refused() >= before+3 })
	if n := refused() - before; n > 100 {
		t.Errorf("of %d deletions %d were tried at once", len(keys), n)
	}
	server.Do(t, "ACL", "SETUSER", "default", "+del")
	Eventually(t, "all deletions are delivered", func() bool { return client.Stats().Undelivered.Keys == 0 })
}

// Redis refuses to delete an item. A read of several returns the others, and an error for that one, as Get does.
func TestGetManyWithARefusedDeletion(t *testing.T) {
	t.Parallel()
	type store interface {
		Set(ctx context.Context, key, value string, options ...nearcache.WriteOption) error
		Get(ctx context.Context, key string, options ...nearcache.ReadOption) (string, error)
		GetMany(ctx context.Context, keys []string, options ...nearcache.ReadOption) (map[string]string, error)
		Delete(ctx context.Context, key string) error
	}
	for name, newStore := range map[string]func(*testing.T, *nearcache.Client) store{
		"a cache": func(t *testing.T, client *nearcache.Client) store { return StringCache(t, client, nil) },
		"one with tags": func(t *testing.T, client *nearcache.Client) store {
			tagged, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "tagged:", TTL: nearcache.DefaultTTL, Codec: nearcache.String()}, func(string) []string { return nil })
			Check(t, err)
			return tagged
		},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, server := Bounded(t), redistest.Start(t, redistest.Config{}) // of its own: a refusal is remembered for a while
			client := Open(t, OptionsFor(server))
			cache := newStore(t, client)
			Check(t, cache.Set(ctx, "a", "1"))
			Check(t, cache.Set(ctx, "b", "2"))
			server.Do(t, "ACL", "SETUSER", "default", "-del")
			if err := cache.Delete(ctx, "a"); !errors.Is(err, nearcache.ErrPending) {
				t.Errorf("Delete: %v", err)
			}
			for range 3 {
				_, err := cache.Get(ctx, "a")
				Mentions(t, err, "NOPERM")
				items, err := cache.GetMany(ctx, []string{"a", "b", "c"})
				Mentions(t, err, "NOPERM", `"a"`)
				if len(items) != 1 || items["b"] != "2" {
					t.Errorf("GetMany: %q", items)
				}
			}
			if items, err := cache.GetMany(ctx, nil); len(items) != 0 || err != nil {
				t.Errorf("GetMany of nothing: %q, %v", items, err)
			}
			server.Do(t, "ACL", "SETUSER", "default", "+del")
			Eventually(t, "the deletion is delivered", func() bool { return client.Stats().Undelivered.Keys == 0 })
			if _, err := cache.Get(ctx, "a"); !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("Get afterwards: %v", err)
			}
		})
	}
}
