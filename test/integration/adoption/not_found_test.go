package adoption_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var errNoRows = errors.New("no rows")

func noRows(_ context.Context, key string) (string, error) {
	return "", fmt.Errorf("query %q: %w", key, errNoRows)
}

func wantAbsence(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, errNoRows) || !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("%s: %v does not match both errors", what, err)
	}
}

func wantFailure(t *testing.T, what string, err error) {
	t.Helper()
	if err == nil || errors.Is(err, errNoRows) || errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("%s: %v is no failure, or matches an absence", what, err)
	}
}

func errOf[V any](_ V, err error) error { return err }

func TestNotFoundMatchesOnEveryRead(t *testing.T) {
	type config = nearcache.Config[string]
	for name, c := range map[string]config{
		"Load":                {Load: noRows},
		"Load of ErrNotFound": {Load: NewSource(nil).Load},
		"LoadMany":            {LoadMany: func(context.Context, []string) (map[string]string, error) { return nil, errNoRows }},
		"LoadMany omits it":   {LoadMany: func(context.Context, []string) (map[string]string, error) { return nil, nil }},
		"no loader":           {},
		"NoMarkers":           {Load: noRows, NoMarkers: true},
		"FailSafe":            {Load: noRows, FailSafe: nearcache.FailSafe{MaxAge: time.Hour}},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			c.NotFound, c.NegativeTTL = errNoRows, time.Minute
			for range 2 {
				client := Open(t, OptionsFor(server))
				cache := NewCache(t, client, c)
				for range 3 {
					wantAbsence(t, "Get", errOf(cache.Get(t.Context(), "7")))
				}
				wantAbsence(t, "GetItem", errOf(cache.GetItem(t.Context(), "7", nearcache.Fresh())))
				wantAbsence(t, "GetFunc", errOf(cache.GetFunc(t.Context(), "8", noRows)))
				wantAbsence(t, "Touch", cache.Touch(t.Context(), "9"))
				Check(t, errOf(cache.GetMany(t.Context(), []string{"7", "10", "11"})))
				Check(t, cache.Warm(t.Context(), slices.Values([]string{"12"}), nearcache.BulkOptions{}))
				if stats := StatsOf(client); stats.LoadErrors != 0 || stats.LocalNegatives == 0 {
					t.Errorf("%d failed loads, and %d absences from L1", stats.LoadErrors, stats.LocalNegatives)
				}
			}
		})
	}
}

func TestNotFoundInOtherFeatures(t *testing.T) {
	config := nearcache.Config[string]{Name: "test", Prefix: Prefix, Load: noRows, NotFound: errNoRows, NegativeTTL: time.Minute}
	RunVirtual(t, "Tagged", func(t *testing.T) {
		cache, err := nearcache.NewTagged(Open(t, OptionsFor(StartMemory(t))), config, func(string) []string { return []string{"a"} })
		Check(t, err)
		for range 3 {
			wantAbsence(t, "Get", errOf(cache.Get(t.Context(), "7")))
		}
		wantAbsence(t, "Touch", cache.Touch(t.Context(), "7"))
	})
	RunVirtual(t, "derived", func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		cache := NewCache(t, client, config)
		pages, err := derived.New(client, derived.Config[string, string]{
			Name: "pages", Compute: func(ctx context.Context, key string) (string, error) { return cache.Get(ctx, key) },
		})
		Check(t, err)
		for range 3 {
			wantAbsence(t, "Get", errOf(pages.Get(t.Context(), "7")))
		}
	})
	RunVirtual(t, "Update", func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), config)
		_, err := cache.Update(t.Context(), "7", func(_ string, exists bool) (string, error) {
			if exists {
				t.Error("the item exists")
			}
			return "", errNoRows
		})
		if err != errNoRows { //nolint:errorlint // it is returned unchanged
			t.Errorf("Update returned %v", err)
		}
	})
	RunVirtual(t, "a placeholder", func(t *testing.T) {
		server, c := StartMemory(t), config
		c.Load, c.Codec = nil, nearcache.String()
		c.Codec.Decode = func([]byte) (string, error) { return "", errNoRows }
		client := Open(t, OptionsFor(server))
		server.Do(t, "SET", key, "*")
		wantAbsence(t, "Get", errOf(NewCache(t, client, c).Get(t.Context(), "7")))
		if n := StatsOf(client).Undecodable; n != 0 {
			t.Errorf("%d values count as undecodable", n)
		}
	})
}

// In an errgroup, the first missing row is the cause that cancels all other calls.
func TestNotFoundIsNoCauseOfCancellation(t *testing.T) {
	for _, scoped := range []bool{false, true} {
		RunVirtual(t, fmt.Sprint("RequestScoped ", scoped), func(t *testing.T) {
			server := StartMemory(t)
			client := Open(t, OptionsFor(server))
			cancelled := func() context.Context {
				ctx, cancel := context.WithCancelCause(t.Context())
				time.AfterFunc(time.Microsecond, func() { cancel(errNoRows) })
				return ctx
			}
			await := func(ctx context.Context) error {
				<-ctx.Done()
				return context.Cause(ctx)
			}
			config := nearcache.Config[string]{
				NotFound: errNoRows, NegativeTTL: time.Hour, RequestScoped: scoped,
				Load: func(ctx context.Context, _ string) (string, error) { return "", await(ctx) },
			}
			config.Name, config.Prefix = "tagged", Prefix+"tagged:"
			tagged, err := nearcache.NewTagged(client, config, func(string) []string { return nil })
			Check(t, err)
			wantFailure(t, "Tagged", errOf(tagged.Get(cancelled(), "7")))
			wantFailure(t, "Set of a Tagged", tagged.Set(cancelled(), "7", "value"))

			config.Name, config.Prefix = "plain", Prefix+"plain:"
			config.Store = func(ctx context.Context, _, _ string) error { return await(ctx) }
			cache := NewCache(t, client, config)
			wantFailure(t, "Get", errOf(cache.Get(cancelled(), "7")))
			wantFailure(t, "GetMany", errOf(cache.GetMany(cancelled(), []string{"8", "9"})))
			wantFailure(t, "Warm", cache.Warm(cancelled(), slices.Values([]string{"10"}), nearcache.BulkOptions{}))
			wantFailure(t, "Set", cache.Set(cancelled(), "11", "value"))
			wantFailure(t, "Update", errOf(cache.Update(cancelled(), "12", exclaim)))

			ctx, cancel := context.WithCancelCause(t.Context())
			time.AfterFunc(loadTime, func() { cancel(errNoRows) })
			wantFailure(t, "Get during its load", errOf(cache.Get(ctx, "13")))
			time.Sleep(time.Minute)
			if value, ok := Stored(t, server, config.Prefix+"13"); ok {
				t.Errorf("Redis holds %q", value)
			}
		})
	}
}

func TestNotFoundBesideFailure(t *testing.T) {
	errDown := errors.New("the source is down")
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		other := NewCache(t, client, nearcache.Config[string]{Name: "other", Prefix: Prefix + "other:", Load: Always("")})
		var batchErr error
		cache := NewCache(t, client, nearcache.Config[string]{
			Prefix: Prefix + "own:", NotFound: errNoRows, NegativeTTL: time.Hour,
			LoadMany: func(context.Context, []string) (map[string]string, error) { return nil, batchErr },
		})

		_, err := cache.GetFunc(t.Context(), "1", func(context.Context, string) (string, error) { panic(errNoRows) })
		wantFailure(t, "a panic", err)
		if _, ok := errors.AsType[*nearcache.PanicError](err); !ok {
			t.Errorf("%v is no PanicError", err)
		}

		_, err = cache.GetFunc(t.Context(), "2", func(ctx context.Context, key string) (string, error) {
			ctx, cancel := context.WithCancelCause(ctx)
			cancel(errNoRows)
			return other.Get(ctx, key)
		})
		wantFailure(t, "a cancelled read of another cache", err)

		batchErr = errors.Join(errNoRows, errDown)
		wantFailure(t, "a mixed batch", errOf(cache.GetMany(t.Context(), []string{"3", "4"})))
		if n := StatsOf(client).LoadNegatives; n != 0 {
			t.Errorf("%d loads count as absences", n)
		}

		batchErr = errors.Join(&nearcache.KeyError{Key: "5", Err: errNoRows}, &nearcache.KeyError{Key: "6", Err: errDown})
		_, err = cache.GetMany(t.Context(), []string{"5", "6"})
		wantFailure(t, "KeyErrors", err)
		wantAbsence(t, "the absent key", errOf(cache.Get(t.Context(), "5", nearcache.Fresh())))
	})
}

// A joined error explains why one key was not found, but lists the results of several keys.
func TestJoinedNotFoundDependsOnBatchSize(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		joined := errors.Join(errNoRows, errors.New("another error"))
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[string]{
			NotFound: errNoRows,
			LoadMany: func(context.Context, []string) (map[string]string, error) { return nil, joined },
		})
		wantAbsence(t, "one key", errOf(cache.Get(t.Context(), "1")))
		wantFailure(t, "two keys", errOf(cache.GetMany(t.Context(), []string{"2", "3"})))
	})
}

// A LoadMany passes on the error of one input. That says nothing about the other keys of its batch.
func TestNotFoundOfNestedRead(t *testing.T) {
	for name, innerNotFound := range map[string]error{"an absence": errNoRows, "a failure of the inner cache": nil} {
		RunVirtual(t, name, func(t *testing.T) {
			client := Open(t, OptionsFor(StartMemory(t)))
			inner := NewCache(t, client, nearcache.Config[string]{
				Name: "inner", Prefix: Prefix + "inner:", NotFound: innerNotFound,
				Load: func(ctx context.Context, key string) (string, error) {
					if key == "absent" {
						return noRows(ctx, key)
					}
					return key, nil
				},
			})
			outer := NewCache(t, client, nearcache.Config[string]{
				Prefix: Prefix + "outer:", NotFound: errNoRows, NegativeTTL: time.Hour,
				LoadMany: func(ctx context.Context, keys []string) (map[string]string, error) {
					values := make(map[string]string)
					for _, key := range keys {
						value, err := inner.Get(ctx, key)
						if err != nil {
							return nil, err
						}
						values[key] = value
					}
					return values, nil
				},
			})
			if items, err := outer.GetMany(t.Context(), []string{"a", "absent", "b"}); len(items) != 2 || err != nil {
				t.Errorf("GetMany returned %v, %v", items, err)
			}
		})
	}
}

type incomparable []string

func (incomparable) Error() string { return "incomparable" }

func TestNotFoundMustIdentifyAbsence(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		for _, own := range []error{context.Canceled, nearcache.ErrUnavailable, (*nearcache.KeyError)(nil), incomparable{}} {
			_, err := nearcache.New(client, nearcache.Config[string]{Name: "test", Prefix: Prefix, TTL: nearcache.DefaultTTL, NotFound: own})
			Mentions(t, err, "Config.NotFound", "sql.ErrNoRows")
		}
		cache := NewCache(t, client, nearcache.Config[string]{NotFound: nearcache.ErrNotFound})
		if _, err := cache.Get(t.Context(), "7"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Error(err)
		}
	})
}
