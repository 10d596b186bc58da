package read_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// keyErrorsIn returns the keys of the KeyErrors that an error joins, at whatever depth.
func keyErrorsIn(err error) (keys []string) {
	switch e := err.(type) { //nolint:errorlint // each level is looked at
	case *nearcache.KeyError:
		return []string{e.Key}
	case interface{ Unwrap() []error }:
		for _, joined := range e.Unwrap() {
			keys = append(keys, keyErrorsIn(joined)...)
		}
	case interface{ Unwrap() error }:
		return keyErrorsIn(e.Unwrap())
	}
	return keys
}

// A call in which thousands of keys fail returns an error that knows each of them, and whose text can be logged.
func TestErrorsOfManyKeys(t *testing.T) {
	t.Parallel()
	away := errors.New("the database is away")
	cache := NewCache(t, Open(t, OptionsFor(redistest.Start(t, redistest.Config{}))), nearcache.Config[string]{
		Codec: nearcache.String(), LoadMany: func(context.Context, []string) (map[string]string, error) { return nil, away },
	})
	for _, n := range []int{1, 10, 11, 1000} {
		keys := make([]string, n)
		for i := range keys {
			keys[i] = fmt.Sprint("k", i)
		}
		_, err := cache.GetMany(t.Context(), keys)
		var ofKey *nearcache.KeyError
		if !errors.Is(err, away) || !errors.As(err, &ofKey) {
			t.Fatalf("%d keys: %.300v", n, err)
		}
		failed := keyErrorsIn(err)
		slices.Sort(keys)
		if slices.Sort(failed); !slices.Equal(failed, keys) {
			t.Errorf("%d keys: the error joins %d KeyErrors", n, len(failed))
		}
		text := err.Error()
		if named := strings.Count(text, away.Error()); named != min(n, 10) || len(text) > 2000 {
			t.Errorf("%d keys: a text of %d bytes names %d: %.300s", n, len(text), named, text)
		}
		if more := fmt.Sprintf("and %d more", n-10); strings.Contains(text, " more") != (n > 10) || n > 10 && !strings.HasSuffix(text, more) {
			t.Errorf("%d keys: %s", n, text)
		}
	}
}

// Warm goes through any number of keys, and returns the first hundred failures.
func TestWarmReturnsTheFirstFailures(t *testing.T) {
	t.Parallel()
	cache := NewCache(t, Open(t, OptionsFor(redistest.Start(t, redistest.Config{}))), nearcache.Config[string]{
		Codec: nearcache.String(), LoadMany: func(context.Context, []string) (map[string]string, error) { return nil, errors.New("away") },
	})
	keys := make([]string, 1200)
	for i := range keys {
		keys[i] = fmt.Sprint("k", i)
	}
	err := cache.Warm(t.Context(), slices.Values(keys), nearcache.BulkOptions{KeysPerSecond: 1_000_000})
	if n := len(keyErrorsIn(err)); n != 100 {
		t.Errorf("%d KeyErrors", n)
	}
	Mentions(t, err, "and 1190 more")
}

// So it is when thousands of writes fail.
func TestErrorsOfManyWrites(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache, tagged := NewCache(t, client, nearcache.Config[string]{}), taggedUnder(t, client, Prefix+"tagged:")
	server.Kill()
	AwaitDown(t, client)
	items, keys := make(map[string]string), make([]string, 1000)
	for i := range keys {
		keys[i] = fmt.Sprint("k", i)
		items[keys[i]] = "v"
	}
	ctx := t.Context()
	for name, call := range map[string]func() error{
		"DeleteMany":        func() error { return cache.DeleteMany(ctx, keys) },
		"SetMany":           func() error { return cache.SetMany(ctx, items) },
		"Invalidate":        func() error { return cache.Invalidate(ctx, keys...) },
		"Client.Invalidate": func() error { return client.Invalidate(ctx, keys...) },
		"GetMany":           func() error { _, err := cache.GetMany(ctx, keys); return err },
		"Tagged.DeleteMany": func() error { return tagged.DeleteMany(ctx, keys) },
		"Tagged.SetMany":    func() error { return tagged.SetMany(ctx, items) },
		"Tagged.GetMany":    func() error { _, err := tagged.GetMany(ctx, keys); return err },
	} {
		if err := call(); err == nil || len(err.Error()) > 10_000 || len(keyErrorsIn(err)) != len(keys) {
			t.Errorf("%s: an error of %d bytes and %d keys: %.500v", name, len(fmt.Sprint(err)), len(keyErrorsIn(err)), err)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	Mentions(t, client.Close(ctx), "still pending")
}

func taggedUnder(t *testing.T, client *nearcache.Client, prefix string) *nearcache.Tagged[string] {
	t.Helper()
	tagged, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "tagged", Prefix: prefix, TTL: nearcache.DefaultTTL}, Tenants)
	Check(t, err)
	return tagged
}

// A load that fails is never cached as a not-found result, however its error is combined with the ErrNotFound of
// another key.
func TestFailureIsNotCachedAsAbsent(t *testing.T) {
	down := errors.New("the source is down")
	absent, failed := &nearcache.KeyError{Key: "absent", Err: nearcache.ErrNotFound}, &nearcache.KeyError{Key: "ada", Err: down}
	wrap := func(err error) error { return fmt.Errorf("load: %w", err) }
	both := errors.Join(absent, failed)
	for name, test := range map[string]struct {
		err     error
		missing []string // the keys that count as absent
		single  bool     // Load returns the error
	}{
		"joined":                 {err: both, missing: []string{"absent", "unnamed"}},
		"wrapped":                {err: wrap(both), missing: []string{"absent"}},
		"wrapped twice":          {err: wrap(wrap(both)), missing: []string{"absent"}},
		"each wrapped":           {err: errors.Join(wrap(absent), wrap(failed)), missing: []string{"absent"}},
		"beside a general error": {err: wrap(errors.Join(absent, down)), missing: []string{"absent"}},
		"without KeyErrors":      {err: errors.Join(wrap(nearcache.ErrNotFound), wrap(down))},
		"a key named twice":      {err: errors.Join(failed, &nearcache.KeyError{Key: "ada", Err: nearcache.ErrNotFound}), missing: []string{"absent", "unnamed"}},
		"other keys":             {err: errors.Join(&nearcache.KeyError{Key: "x", Err: nearcache.ErrNotFound}, &nearcache.KeyError{Key: "y", Err: down})},
		"nested":                 {err: &nearcache.KeyError{Key: "ada", Err: both}, missing: []string{"absent", "unnamed"}},
		"from Load":              {err: wrap(both), single: true},
		"only absences":          {err: wrap(errors.Join(absent)), missing: []string{"absent", "ada", "unnamed"}},
		"an explained absence":   {err: fmt.Errorf("%w: %w", nearcache.ErrNotFound, io.EOF), missing: []string{"absent", "ada", "unnamed"}},
		"a joined one from Load": {err: errors.Join(nearcache.ErrNotFound, io.EOF), single: true, missing: []string{"absent", "ada", "unnamed"}},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			keys, failure := []string{"absent", "ada", "unnamed"}, test.err
			config := nearcache.Config[string]{NegativeTTL: time.Minute, Load: func(context.Context, string) (string, error) { return "v", failure }}
			if !test.single {
				config.LoadMany = func(context.Context, []string) (map[string]string, error) { return nil, failure }
			}
			cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), config)
			_, err := cache.GetMany(t.Context(), keys)
			if fails := len(test.missing) < len(keys); errors.Is(err, down) != fails || errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("GetMany returns %v", err)
			}
			failure = nil
			for _, key := range keys {
				if _, err := cache.Get(t.Context(), key); errors.Is(err, nearcache.ErrNotFound) != slices.Contains(test.missing, key) {
					t.Errorf("after the source has recovered, %q reads as %v", key, err)
				}
			}
		})
	}
}

func TestPanicWithErrNotFoundIsNoAbsence(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := StringCache(t, Open(t, OptionsFor(StartRedis(t))), func(context.Context, string) (string, error) { panic(nearcache.ErrNotFound) })
		var panicked *nearcache.PanicError
		if _, err := cache.GetMany(t.Context(), []string{"k"}); !errors.As(err, &panicked) || errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("GetMany returns %v, want only a PanicError", err)
		}
	})
}
