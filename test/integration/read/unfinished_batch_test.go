package read_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover the values that a batch loader returns beside an error.

type (
	rowsLoader = func(context.Context, []string) (map[string]string, error)
	rowsReader = func(keys ...string) (map[string]string, error)
)

var errBadRow = errors.New("a bad row")

const discardWarning = "so they are discarded"

// batchCalls has the ways to read a batch through a loader. Each item's value is its key, unless it is unfinished.
var batchCalls = map[string]func(*testing.T, *nearcache.Client, rowsLoader) rowsReader{
	"LoadMany": func(t *testing.T, client *nearcache.Client, load rowsLoader) rowsReader {
		cache := NewCache(t, client, nearcache.Config[string]{LoadMany: load})
		return func(keys ...string) (map[string]string, error) { return cache.GetMany(t.Context(), keys) }
	},
	"GetManyFunc": func(t *testing.T, client *nearcache.Client, load rowsLoader) rowsReader {
		cache := NewCache(t, client, nearcache.Config[string]{LoadPerCall: true})
		return func(keys ...string) (map[string]string, error) { return cache.GetManyFunc(t.Context(), keys, load) }
	},
	"tags": func(t *testing.T, client *nearcache.Client, load rowsLoader) rowsReader {
		cache := NewTagged(t, client, nearcache.Config[string]{LoadMany: load})
		return func(keys ...string) (map[string]string, error) { return cache.GetMany(t.Context(), keys) }
	},
	"typed keys": func(t *testing.T, client *nearcache.Client, load rowsLoader) rowsReader {
		cache := NewTyped(t, client, nearcache.Config[string]{LoadMany: load})
		return func(keys ...string) (map[string]string, error) { return cache.GetMany(t.Context(), keys) }
	},
	"FindMany": func(t *testing.T, client *nearcache.Client, load rowsLoader) rowsReader {
		byID := func(_ context.Context, id string) (string, error) { return id, nil }
		items := NewCache(t, client, nearcache.Config[string]{Load: byID})
		index, err := nearcache.NewIndex(client, items, nearcache.IndexConfig[string, string, string]{
			Prefix: Prefix + "name:", FindMany: load,
			Find: func(context.Context, string) (string, string, error) { return "", "", errBadRow },
			Keys: func(item string) []string { return []string{strings.TrimPrefix(item, "half of ")} },
		})
		Check(t, err)
		return func(keys ...string) (map[string]string, error) { return index.GetMany(t.Context(), keys) }
	},
}

// forEachBatchCall runs a test with each way. open makes a node, and all nodes share the log.
func forEachBatchCall(t *testing.T, test func(t *testing.T, open func(rowsLoader) rowsReader, logs *Logs)) {
	for name, call := range batchCalls {
		RunVirtual(t, name, func(t *testing.T) {
			options, logs := OptionsFor(StartMemory(t)), new(Logs)
			options.Logger = logs.Logger()
			test(t, func(load rowsLoader) rowsReader { return call(t, Open(t, options), load) }, logs)
		})
	}
}

func rowsWith(keys []string, prefix string) map[string]string {
	rows := make(map[string]string)
	for _, key := range keys {
		rows[key] = prefix + key
	}
	return rows
}

func wholeRows(_ context.Context, keys []string) (map[string]string, error) {
	return rowsWith(keys, ""), nil
}

func without(keys []string, others ...string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return slices.Contains(others, key) })
}

func TestBatchThatFailsHalfwayCachesNoValue(t *testing.T) {
	t.Parallel()
	keys := []string{"a", "b", "c"}
	failsWith := func(err error) rowsLoader {
		return func(_ context.Context, keys []string) (map[string]string, error) {
			return rowsWith(without(keys, "c"), "half of "), err
		}
	}
	named := &nearcache.KeyError{Key: "c", Err: errBadRow}
	for name, c := range map[string]struct {
		load  rowsLoader
		calls int64
	}{
		"each key has a value": {calls: 1, load: func(_ context.Context, keys []string) (map[string]string, error) {
			return rowsWith(keys, "half of "), errBadRow
		}},
		"one key has none":               {failsWith(errBadRow), 2},
		"beside a KeyError":              {failsWith(errors.Join(named, errBadRow)), 2},
		"beside a KeyError in a wrapper": {failsWith(fmt.Errorf("users: %w", errors.Join(named, errBadRow))), 2},
		"beside ErrNotFound":             {failsWith(errors.Join(nearcache.ErrNotFound, errBadRow)), 2},
		"the KeyError of another cache":  {failsWith(&nearcache.KeyError{Key: "other", Err: errBadRow}), 2},
		"LoadTimeout": {calls: 1, load: func(ctx context.Context, keys []string) (map[string]string, error) {
			<-ctx.Done()
			return failsWith(errBadRow)(ctx, keys)
		}},
		"the second call is cut off": {calls: 2, load: func(ctx context.Context, keys []string) (map[string]string, error) {
			if slices.Contains(keys, "c") {
				return failsWith(errBadRow)(ctx, keys)
			}
			<-ctx.Done()
			return rowsWith(keys, "half of "), nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			forEachBatchCall(t, func(t *testing.T, open func(rowsLoader) rowsReader, logs *Logs) {
				var calls atomic.Int64
				read := open(func(ctx context.Context, keys []string) (map[string]string, error) {
					calls.Add(1)
					return c.load(ctx, keys)
				})
				found, err := read(keys...)
				if len(found) > 0 || len(KeyErrorsOf(t, err)) != len(keys) || !errors.Is(err, errBadRow) {
					t.Errorf("the read has returned %v, %v", found, err)
				}
				if n := calls.Load(); n != c.calls {
					t.Errorf("%d calls of the loader, want %d", n, c.calls)
				}
				_, _ = read(keys...)
				if n := strings.Count(logs.String(), discardWarning); n != 1 {
					t.Errorf("%d warnings in:\n%s", n, logs)
				}
				if found, err := open(wholeRows)(keys...); err != nil || !maps.Equal(found, rowsWith(keys, "")) {
					t.Errorf("another node has read %v, %v", found, err)
				}
			})
		})
	}
}

// withBadKeys loads all keys but "bad0" and "bad1", which describe gets. It counts the requests for the key "good0".
func withBadKeys(asked *atomic.Int64, describe func(bad []string) error) rowsLoader {
	return func(_ context.Context, keys []string) (map[string]string, error) {
		if slices.Contains(keys, "good0") {
			asked.Add(1)
		}
		good := without(keys, Numbered("bad", 2)...)
		if len(good) == len(keys) {
			return rowsWith(good, ""), nil
		}
		return rowsWith(good, ""), describe(without(keys, good...))
	}
}

func wantGoodRows(t *testing.T, read rowsReader) {
	t.Helper()
	good := Numbered("good", 8)
	for range 3 {
		if found, err := read(slices.Concat(good, Numbered("bad", 2))...); !maps.Equal(found, rowsWith(good, "")) {
			t.Errorf("the read has returned %v, %v", found, err)
		}
	}
}

// The loader asks a service for each key, as with an errgroup, and returns its successes beside the first error.
func TestUnnamedBadKeyDoesNotFailItsBatch(t *testing.T) {
	t.Parallel()
	forEachBatchCall(t, func(t *testing.T, open func(rowsLoader) rowsReader, _ *Logs) {
		var asked atomic.Int64
		wantGoodRows(t, open(withBadKeys(&asked, func([]string) error { return errBadRow })))
		if n := asked.Load(); n > 2 {
			t.Errorf("a good key was loaded %d times", n)
		}
	})
}

func TestErrorThatNamesItsKeysDiscardsNothing(t *testing.T) {
	t.Parallel()
	wrap := func(err error) error { return fmt.Errorf("users: %w", err) }
	plain := func(err error) error { return err }
	keyErrors := func(each func(error) error, causes ...error) func([]string) error {
		return func(bad []string) (err error) {
			for i, key := range bad {
				err = errors.Join(err, each(&nearcache.KeyError{Key: key, Err: causes[i%len(causes)]}))
			}
			return err
		}
	}
	for name, describe := range map[string]func([]string) error{
		"KeyErrors":       keyErrors(plain, errBadRow),
		"one wrapper":     func(bad []string) error { return wrap(keyErrors(plain, errBadRow)(bad)) },
		"a wrapper each":  keyErrors(wrap, errBadRow),
		"one is absent":   func(bad []string) error { return wrap(keyErrors(plain, errBadRow, nearcache.ErrNotFound)(bad)) },
		"ErrNotFound":     func([]string) error { return nearcache.ErrNotFound },
		"that in wrapper": func([]string) error { return wrap(nearcache.ErrNotFound) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachBatchCall(t, func(t *testing.T, open func(rowsLoader) rowsReader, logs *Logs) {
				var asked atomic.Int64
				wantGoodRows(t, open(withBadKeys(&asked, describe)))
				if n := asked.Load(); n != 1 || strings.Contains(logs.String(), discardWarning) {
					t.Errorf("a good key was loaded %d times, and the log is:\n%s", n, logs)
				}
			})
		})
	}
}

// An index asks again for the keys without a row. That call's failure says nothing about the rows of the first.
func TestFailedSecondCallOfFindManyDiscardsNothing(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var calls atomic.Int64
		read := batchCalls["FindMany"](t, Open(t, OptionsFor(StartMemory(t))),
			func(context.Context, []string) (map[string]string, error) {
				if calls.Add(1) > 1 {
					return nil, errBadRow
				}
				return map[string]string{"a": "a"}, nil
			})
		if found, err := read("a", "b"); found["a"] != "a" || !errors.Is(err, errBadRow) {
			t.Errorf("the read has returned %v, %v", found, err)
		}
	})
}

// These calls pass LoadMany a single key, or have no reader that could get its error.
func TestUnfinishedValueReachesNoOtherCall(t *testing.T) {
	t.Parallel()
	type stringCache = *nearcache.Cache[string]
	for name, call := range map[string]func(*testing.T, *nearcache.Client, stringCache) error{
		"Get": func(t *testing.T, _ *nearcache.Client, cache stringCache) error {
			_, err := cache.Get(t.Context(), "b")
			return err
		},
		"Warm": func(t *testing.T, _ *nearcache.Client, cache stringCache) error {
			return cache.Warm(t.Context(), slices.Values([]string{"b", "c"}), nearcache.BulkOptions{})
		},
		"Update": func(t *testing.T, _ *nearcache.Client, cache stringCache) error {
			_, err := cache.Update(t.Context(), "b", func(row string, _ bool) (string, error) { return row, nil })
			return err
		},
		"a derived value": func(t *testing.T, client *nearcache.Client, cache stringCache) error {
			pages, err := derived.New(client, derived.Config[string, string]{
				Name: "pages", Compute: func(ctx context.Context, key string) (string, error) {
					rows, err := cache.GetMany(ctx, []string{key, "c"})
					return rows[key], err
				},
			})
			Check(t, err)
			_, err = pages.Get(t.Context(), "b")
			return err
		},
		"a refresh": func(t *testing.T, _ *nearcache.Client, cache stringCache) error {
			time.Sleep(45 * time.Minute)
			Want(t, cache, "a", "a")
			time.Sleep(time.Second)
			Want(t, cache, "a", "a")
			_, err := cache.Get(t.Context(), "b")
			return err
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var broken atomic.Bool
			client := Open(t, OptionsFor(StartMemory(t)))
			cache := NewCache(t, client, nearcache.Config[string]{
				TTL: time.Hour, RefreshAhead: 0.5, DetachedRefresh: true,
				LoadMany: func(ctx context.Context, keys []string) (map[string]string, error) {
					if broken.Load() {
						return rowsWith(keys, "half of "), errBadRow
					}
					return wholeRows(ctx, keys)
				},
			})
			Warm(t, cache, "a", "a")
			broken.Store(true)
			if err := call(t, client, cache); !errors.Is(err, errBadRow) {
				t.Errorf("the call has returned %v", err)
			}
			broken.Store(false)
			Want(t, cache, "b", "b")
		})
	}
}
