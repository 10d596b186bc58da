package adoption_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const missingRow = "7"

// A table has every row but missingRow. Its batch loader runs one query for each key, and returns the first error.
type table struct {
	absence error
	calls   atomic.Int64
}

func (db *table) loadMany(_ context.Context, keys []string) (map[string]string, error) {
	db.calls.Add(1)
	rows := make(map[string]string)
	for _, key := range keys {
		if key == missingRow {
			return nil, fmt.Errorf("row %s: %w", key, db.absence)
		}
		rows[key] = key
	}
	return rows, nil
}

func (db *table) config() nearcache.Config[string] {
	return nearcache.Config[string]{
		Name: "test", Prefix: Prefix, NotFound: db.absence, NegativeTTL: time.Hour, LoadMany: db.loadMany,
	}
}

func wantRows[K comparable](t *testing.T, rows map[K]string, err error, want int) {
	t.Helper()
	if len(rows) != want || err != nil {
		t.Errorf("GetMany returned %d of %d rows: %v", len(rows), want, err)
	}
}

func TestMissingRowLeavesItsBatchAlone(t *testing.T) {
	keys := Numbered("", 16)
	for name, absence := range map[string]error{
		"a foreign error":          errNoRows,
		"a wrapper of ErrNotFound": fmt.Errorf("no user: %w", nearcache.ErrNotFound),
	} {
		RunVirtual(t, name, func(t *testing.T) {
			db, server, logs := &table{absence: absence}, StartMemory(t), new(Logs)
			options := OptionsFor(server)
			options.Logger = logs.Logger()
			for range 2 { // the second node reads what the first one has stored
				rows, err := NewCache(t, Open(t, options), db.config()).GetMany(t.Context(), keys)
				wantRows(t, rows, err, len(keys)-1)
			}
			if n := db.calls.Load(); n != 9 {
				t.Errorf("%d calls, want one and two for each of four splits", n)
			}
			if n := strings.Count(logs.String(), "leave absent keys out of the map"); n != 1 {
				t.Errorf("the log has the advice %d times:\n%s", n, logs)
			}
		})
	}
	RunVirtual(t, "Tagged", func(t *testing.T) {
		db := &table{absence: errNoRows}
		rows, err := NewTagged(t, Open(t, OptionsFor(StartMemory(t))), db.config()).GetMany(t.Context(), keys)
		wantRows(t, rows, err, len(keys)-1)
	})
	RunVirtual(t, "typed keys", func(t *testing.T) {
		config := cachetest.WithKeys[int]((&table{absence: errNoRows}).config())
		config.LoadMany = func(_ context.Context, ids []int) (map[int]string, error) {
			rows := make(map[int]string)
			for _, id := range ids {
				if rows[id] = strconv.Itoa(id); rows[id] == missingRow {
					return nil, errNoRows
				}
			}
			return rows, nil
		}
		cache := cachetest.ByText[int, string]{CacheOf: NewCache(t, Open(t, OptionsFor(StartMemory(t))), config)}
		rows, err := cache.GetMany(t.Context(), keys)
		wantRows(t, rows, err, len(keys)-1)
	})
	RunVirtual(t, "a refresh", func(t *testing.T) {
		server, config := StartMemory(t), (&table{absence: errNoRows}).config()
		config.TTL, config.RefreshAhead = time.Minute, 0.5
		config.DetachedRefresh = true
		cache := NewCache(t, Open(t, OptionsFor(server)), config)
		for _, key := range keys {
			Check(t, cache.Set(t.Context(), key, "old"))
		}
		for range 2 {
			time.Sleep(20 * time.Second)
			Check(t, errOf(cache.GetMany(t.Context(), keys)))
		}
		time.Sleep(time.Second)
		rows, err := cache.GetMany(t.Context(), keys)
		wantRows(t, rows, err, len(keys)-1)
		if rows["8"] != "8" {
			t.Errorf("the refresh has left %q", rows["8"])
		}
	})
}

func TestAbsenceOfABatchCostsFewCalls(t *testing.T) {
	keys := Numbered("", 16)
	for name, test := range map[string]struct {
		notFound, returned error
		present, calls     int
	}{
		"ErrNotFound":                  {errNoRows, fmt.Errorf("none: %w", nearcache.ErrNotFound), 0, 1},
		"ErrNotFound as NotFound":      {nearcache.ErrNotFound, nearcache.ErrNotFound, 0, 1},
		"NotFound beside all values":   {errNoRows, errNoRows, 16, 1},
		"NotFound beside other values": {errNoRows, errNoRows, 15, 2},
		"NotFound for every key":       {errNoRows, errNoRows, 0, 31},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			calls := 0
			cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[string]{
				NotFound: test.notFound,
				LoadMany: func(_ context.Context, asked []string) (map[string]string, error) {
					calls++
					rows := make(map[string]string)
					for _, key := range asked {
						if slices.Contains(keys[:test.present], key) {
							rows[key] = key
						}
					}
					return rows, test.returned
				},
			})
			rows, err := cache.GetMany(t.Context(), keys)
			wantRows(t, rows, err, test.present)
			if calls != test.calls {
				t.Errorf("%d calls, want %d", calls, test.calls)
			}
		})
	}
}

type queryError struct{ error }

func (e *queryError) Unwrap() error { return e.error }

// In an errgroup, the error of one call cancels the others. Only one of the caches has Config.NotFound.
func TestCancelledReadMatchesNoOtherCachesAbsence(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		hang := func(ctx context.Context, _ string) (string, error) {
			<-ctx.Done()
			return "", ctx.Err()
		}
		users := NewCache(t, client, nearcache.Config[string]{
			Name: "users", Prefix: Prefix + "user:", NotFound: errNoRows,
			Load: func(context.Context, string) (string, error) { return "", &queryError{errNoRows} },
		})
		plain := NewCache(t, client, nearcache.Config[string]{
			Name: "plain", Prefix: Prefix + "plain:", Load: hang,
			Store: func(ctx context.Context, _, _ string) error {
				<-ctx.Done()
				return fmt.Errorf("store: %w", context.Cause(ctx))
			},
		})
		tagged := NewTagged(t, client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "tagged:", Load: hang})
		pages, err := derived.New(client, derived.Config[string, string]{Name: "pages", Compute: hang})
		Check(t, err)

		calls := map[string]func(context.Context) error{
			"Get":     func(ctx context.Context) error { return errOf(plain.Get(ctx, "a")) },
			"GetFunc": func(ctx context.Context) error { return errOf(plain.GetFunc(ctx, "b", hang)) },
			"GetMany": func(ctx context.Context) error { return errOf(plain.GetMany(ctx, []string{"c", "d"})) },
			"Set":     func(ctx context.Context) error { return plain.Set(ctx, "e", "value") },
			"Tagged":  func(ctx context.Context) error { return errOf(tagged.Get(ctx, "7/a")) },
			"derived": func(ctx context.Context) error { return errOf(pages.Get(ctx, "a")) },
		}
		errNoFile, errDown := errors.New("no file"), errors.New("down")
		for name, test := range map[string]struct {
			cause, part error
			showsPart   bool
		}{
			"a cache's absence":      {cause: errOf(users.Get(t.Context(), "a")), part: errNoRows},
			"a query's absence":      {cause: &queryError{errNoRows}, part: errNoRows},
			"the reason for absence": {cause: errors.Join(nearcache.ErrNotFound, &queryError{errNoFile}), part: errNoFile},
			"a failure":              {cause: &queryError{errDown}, part: errDown, showsPart: true},
		} {
			for method, call := range calls {
				ctx, cancel := context.WithCancelCause(t.Context())
				time.AfterFunc(time.Millisecond, func() { cancel(test.cause) })
				err := call(ctx)
				if !errors.Is(err, context.Canceled) || !errors.Is(err, test.cause) {
					t.Errorf("%s, %s: %v does not match the cancellation and its cause", name, method, err)
				}
				_, hasType := errors.AsType[*queryError](err)
				if matches := errors.Is(err, test.part); matches != test.showsPart || hasType != test.showsPart {
					t.Errorf("%s, %s: for a part of the cause, Is reports %v and As reports %v", name, method, matches, hasType)
				}
			}
		}
	})
}
