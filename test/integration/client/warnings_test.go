package client_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The tests in this file pair each mistake with correct programs that resemble it, and must log nothing.

// runOnEachKind runs a test on a Cache and on a Tagged, each on its own node. If warning is not empty, the node must
// log it once. Otherwise it must log no warning.
func runOnEachKind(t *testing.T, name string, config nearcache.Config[string], warning string, use func(*testing.T, items)) {
	t.Helper()
	kinds := []string{"Cache", "Tagged"}
	if config.FailSafe.MaxAge > 0 {
		kinds = kinds[:1] // tags do not support FailSafe
	}
	for _, kind := range kinds {
		RunVirtual(t, name+"/"+kind, func(t *testing.T) {
			client, _, logs := openLogged(t, nil)
			if kind == "Tagged" {
				use(t, newTagged(t, client, config))
			} else {
				use(t, NewCache(t, client, config))
			}
			if warning == "" {
				wantWarnings(t, logs)
			} else {
				wantWarnings(t, logs, warning)
			}
		})
	}
}

func TestLoadManyUnderOtherKeysIsLoggedOnce(t *testing.T) {
	t.Parallel()
	const warning = "LoadMany returns none of the keys"
	for name, c := range map[string]struct {
		rows    func(keys []string) []string
		warning string
	}{
		"another column":  {func(keys []string) []string { return Numbered("id", len(keys)) }, warning},
		"with the prefix": {func(keys []string) []string { return []string{Prefix + keys[0]} }, warning},
		"no rows":         {func([]string) []string { return nil }, ""},
		"some rows":       {func(keys []string) []string { return keys[:1] }, ""},
		"a whole table":   {func([]string) []string { return Numbered("id", 3) }, ""},
		"a default row too": {func(keys []string) []string {
			if len(keys) == 1 {
				return []string{keys[0], "default"}
			}
			return []string{"default"}
		}, ""},
	} {
		config := nearcache.Config[string]{LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
			values := make(map[string]string)
			for _, key := range c.rows(keys) {
				values[key] = "v"
			}
			return values, nil
		}}
		runOnEachKind(t, name, config, c.warning, func(t *testing.T, cache items) {
			for _, keys := range [][]string{{secretKey}, {"a", "b"}, {"c", "d"}} {
				Check(t, errorOf(cache.GetMany(t.Context(), keys)))
			}
		})
	}
}

// pgxError is built like pgx.ErrNoRows.
type pgxError struct{}

func (pgxError) Error() string { return "no rows in result set" }
func (pgxError) Unwrap() error { return sql.ErrNoRows }

func TestErrNoRowsWithoutNotFoundIsLoggedOnce(t *testing.T) {
	t.Parallel()
	const warning = "set Config.NotFound"
	type config = nearcache.Config[string]
	negative := config{NegativeTTL: time.Minute}
	for name, c := range map[string]struct {
		config  config
		errors  []error // of consecutive loads
		warning string
	}{
		"NegativeTTL":    {negative, []error{sql.ErrNoRows, sql.ErrNoRows}, warning},
		"FailSafe":       {config{FailSafe: nearcache.FailSafe{MaxAge: time.Hour}}, []error{sql.ErrNoRows}, ""},
		"wrapped":        {negative, []error{fmt.Errorf("user %s: %w", secretKey, sql.ErrNoRows)}, warning},
		"joined":         {negative, []error{errors.Join(errors.New("query"), sql.ErrNoRows)}, warning},
		"pgx":            {negative, []error{pgxError{}}, warning},
		"GORM":           {negative, []error{errors.New("record not found")}, warning},
		"NotFound":       {config{NegativeTTL: time.Minute, NotFound: sql.ErrNoRows}, []error{sql.ErrNoRows, pgxError{}}, ""},
		"neither option": {config{}, []error{sql.ErrNoRows}, ""},
		"translated":     {negative, []error{fmt.Errorf("%w: %w", nearcache.ErrNotFound, sql.ErrNoRows)}, ""},
		"a failure":      {negative, []error{sql.ErrConnDone}, ""},
		"a second query": {negative, []error{nearcache.ErrNotFound, fmt.Errorf("its plan: %w", sql.ErrNoRows)}, ""},
	} {
		keys := Numbered("k", len(c.errors))
		byKey := make(map[string]error)
		for i, key := range keys {
			byKey[key] = c.errors[i]
		}
		load := func(_ context.Context, key string) (string, error) { return "", byKey[key] }
		read := func(t *testing.T, cache items) {
			for _, key := range keys {
				if _, err := cache.Get(t.Context(), key); !errors.Is(err, byKey[key]) {
					t.Errorf("got %v, want %v", err, byKey[key])
				}
			}
		}
		single, batch := c.config, c.config
		single.Load = load
		batch.LoadMany = func(_ context.Context, keys []string) (map[string]string, error) {
			return nil, &nearcache.KeyError{Key: keys[0], Err: byKey[keys[0]]}
		}
		runOnEachKind(t, name+"/Load", single, c.warning, read)
		runOnEachKind(t, name+"/LoadMany", batch, c.warning, read)
		if c.config.FailSafe.MaxAge == 0 {
			runOnEachKind(t, name+"/GetFunc", c.config, c.warning, func(t *testing.T, cache items) {
				for _, key := range keys {
					_, _ = cache.GetFunc(t.Context(), key, load)
				}
			})
		}
	}
}

func TestFailSafeServesNoRowThatTheLoaderFindsMissing(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var failure atomic.Pointer[error]
		client, _, _ := openLogged(t, nil)
		cache := NewCache(t, client, nearcache.Config[string]{
			TTL: time.Second, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
			Load: func(context.Context, string) (string, error) { return "row", *failure.Load() },
		})
		for _, step := range []struct{ load, want error }{
			{nil, nil}, {sql.ErrConnDone, nil}, {sql.ErrNoRows, sql.ErrNoRows}, {sql.ErrConnDone, sql.ErrConnDone},
		} {
			failure.Store(&step.load)
			if _, err := cache.Get(t.Context(), "1"); !errors.Is(err, step.want) {
				t.Errorf("the loader returns %v, and Get returns %v; want %v", step.load, err, step.want)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestTTLWithoutAUnitIsLoggedOnce(t *testing.T) {
	t.Parallel()
	const warning = "a TTL below 1 ms"
	type options = nearcache.EntryOptions
	var ticks atomic.Int64 // a clock that advances between two readings, unlike that of virtual time
	for name, c := range map[string]struct {
		entry   func() options
		warning string
	}{
		"For(300)":       {func() options { return nearcache.For(300) }, warning},
		"TTL":            {func() options { return options{TTL: 3600} }, warning},
		"LocalTTL":       {func() options { return options{LocalTTL: 60} }, warning},
		"with a unit":    {func() options { return nearcache.For(300 * time.Second) }, ""},
		"expired":        {func() options { return nearcache.For(-300) }, ""},
		"For(0)":         {func() options { return nearcache.For(0) }, ""},
		"a lower limit":  {func() options { return options{TTL: time.Nanosecond} }, ""},
		"not in L1":      {func() options { return options{LocalTTL: -1} }, ""},
		"Until, soon":    {func() options { return nearcache.Until(time.Now().Add(300)) }, ""},
		"time runs down": {func() options { return nearcache.For(time.Millisecond - time.Duration(ticks.Add(1))) }, ""},
	} {
		config := nearcache.Config[string]{Load: FromSource, Entry: func(string, string) options { return c.entry() }}
		runOnEachKind(t, name+"/Get", config, c.warning, func(t *testing.T, cache items) {
			for range 2 {
				Check(t, errorOf(cache.Get(t.Context(), secretKey)))
			}
		})
		runOnEachKind(t, name+"/Set", config, c.warning, func(t *testing.T, cache items) {
			Check(t, cache.Set(t.Context(), secretKey, "v"))
		})
	}
}

func TestPatternAsTagIsLoggedOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		itemTag, invalidated string
		warnings             []string
	}{
		"a pattern":       {"tenant:7", "tenant:*", []string{"a tag is not a pattern"}},
		"only a star":     {"tenant:7", "*", []string{"a tag is not a pattern"}},
		"within a word":   {"tenant:7", "a*b", nil},
		"meant literally": {"tenant:*", "tenant:*", nil},
		"a literal star":  {"*", "*", nil},
	} {
		for _, kind := range []string{"with Redis", "without Redis"} {
			RunVirtual(t, name+" "+kind, func(t *testing.T) {
				var change func(*nearcache.Options)
				if kind == "without Redis" {
					change = withoutRedis(t)
				}
				client, _, logs := openLogged(t, change)
				config := nearcache.Config[string]{Name: "tagged", Prefix: Prefix, Load: FromSource}
				cache, err := nearcache.NewTagged(client, config, func(string) []string { return []string{c.itemTag} })
				Check(t, err)
				Check(t, errorOf(cache.Get(t.Context(), "key*")))
				Check(t, cache.InvalidateAll(t.Context()))
				for range 2 {
					Check(t, cache.InvalidateTag(t.Context(), secretKey, c.invalidated))
				}
				wantWarnings(t, logs, c.warnings...)
			})
		}
	}
}
