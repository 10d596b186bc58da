package tags_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The errors of a Tagged cache name items by the keys that its users know, and never by where Redis holds them.
func TestErrorsOfTaggedNameUserKeys(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	failure := errors.New("this value cannot be encoded")
	newTagged := func(name string, load func(context.Context, string) (*string, error)) *nearcache.Tagged[*string] {
		tagged, err := nearcache.NewTagged(Open(t, OptionsFor(server)), nearcache.Config[*string]{Name: name, Prefix: Prefix + name + ":", TTL: nearcache.DefaultTTL, Load: load,
			Codec: nearcache.Codec[*string]{
				Encode: func(v *string) ([]byte, error) {
					if *v == "" {
						return nil, failure
					}
					return []byte(*v), nil
				},
				Decode: func(data []byte) (*string, error) { v := string(data); return &v, nil },
			}}, func(string) []string { return []string{"tag"} })
		Check(t, err)
		return tagged
	}
	plain := newTagged("plain", nil)
	loading := newTagged("loading", func(_ context.Context, key string) (*string, error) {
		return nil, &nearcache.KeyError{Key: key}
	})
	good, bad := "v", ""
	place := regexp.MustCompile(`[A-Za-z0-9_-]{22}\W?a`)
	for what, do := range map[string]func() error{
		"Set":     func() error { return plain.Set(t.Context(), "a", &bad) },
		"SetMany": func() error { return plain.SetMany(t.Context(), map[string]*string{"a": &bad, "b": &good}) },
		"Update": func() error {
			_, err := plain.Update(t.Context(), "a", func(*string, bool) (*string, error) { return &bad, nil })
			return err
		},
		"Get": func() error { _, err := loading.Get(t.Context(), "a"); return err },
		"GetMany": func() error {
			_, err := loading.GetMany(t.Context(), []string{"a", "b"})
			return err
		},
	} {
		if err := do(); err == nil || place.MatchString(err.Error()) || !regexp.MustCompile(`\ba\b`).MatchString(err.Error()) {
			t.Errorf("%s: %v", what, err)
		}
	}
	server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	err := plain.SetMany(t.Context(), map[string]*string{"a": &good, "b": &good})
	server.Do(t, "CONFIG", "SET", "maxmemory", "0")
	if keyError, ok := errors.AsType[*nearcache.KeyError](err); !ok || keyError.Key != "a" && keyError.Key != "b" || place.MatchString(err.Error()) {
		t.Errorf("a full Redis: %v", err)
	}
}

// Loaders that wait for each other are told of by the keys of their items.
func TestLoadCycleOfTaggedNamesUserKeys(t *testing.T) {
	t.Parallel()
	var tagged *nearcache.Tagged[string]
	tagged = NewTagged(t, Open(t, OptionsFor(redistest.Start(t, redistest.Config{}))), nearcache.Config[string]{Load: func(ctx context.Context, key string) (string, error) {
		return tagged.Get(ctx, map[string]string{"7/a": "8/b", "8/b": "7/a"}[key])
	}})
	_, err := tagged.Get(t.Context(), "7/a")
	if !errors.Is(err, nearcache.ErrLoadCycle) {
		t.Fatal(err)
	}
	if text := err.Error(); !strings.Contains(text, `"7/a" in the cache`) && !strings.Contains(text, `"8/b" in the cache`) {
		t.Errorf("%v", err)
	}
}

// Like Delete, an invalidation whose caller has left is pending, and binds the node's next read.
func TestInvalidateTagAfterItsContextEnded(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var source Versions
		tagged := NewTagged(t, Open(t, OptionsFor(StartRedis(t))), nearcache.Config[string]{Load: source.Load})
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		for name, invalidate := range map[string]func() error{
			"InvalidateTag": func() error { return tagged.InvalidateTag(ended, "tenant:7") },
			"InvalidateAll": func() error { return tagged.InvalidateAll(ended) },
		} {
			WantTagged(t, tagged, "7/1", fmt.Sprint(source.Now.Load(), " 7/1"))
			now := source.Now.Add(1)
			if err := invalidate(); !errors.Is(err, nearcache.ErrPending) || !errors.Is(err, context.Canceled) {
				t.Errorf("%s: %v", name, err)
			}
			WantTagged(t, tagged, "7/1", fmt.Sprint(now, " 7/1"))
		}
	})
}

// FailReads is about reads. A write must read the item's tags, and still works without the tracking connection.
func TestTaggedWritesUnderFailReads(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.OnDisconnect = nearcache.FailReads
		client := Open(t, options)
		tagged := NewTagged(t, client, nearcache.Config[string]{})
		Check(t, tagged.Set(t.Context(), "7/1", "a"))
		server.Refuse(memory.Links)
		server.Cut(memory.Links)
		AwaitDown(t, client)

		Check(t, tagged.Delete(t.Context(), "7/1"))
		Check(t, tagged.Set(t.Context(), "8/1", "b"))
		Check(t, tagged.Touch(t.Context(), "8/1"))
		_, err := tagged.Update(t.Context(), "8/1", func(current string, _ bool) (string, error) { return current + "c", nil })
		Check(t, err)
		if _, err := tagged.Get(t.Context(), "8/1"); !errors.Is(err, nearcache.ErrDisconnected) {
			t.Errorf("a read: %v", err)
		}

		server.Refuse(memory.None)
		AwaitReady(t, client)
		WantTagged(t, tagged, "8/1", "bc")
		if value, err := tagged.Get(t.Context(), "7/1"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("the deleted item: %q, %v", value, err)
		}
	})
}
