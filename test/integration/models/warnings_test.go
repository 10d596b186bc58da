package models_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// defaultLog returns what slog.Default gets while a client without a logger reads an item for a while. It replaces
// that logger, so its tests are not parallel.
func defaultLog[V any](t *testing.T, value V, refresh func() error) string {
	var logs Logs
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(logs.Logger())
	virtualtime.Test(t, func(t *testing.T) {
		client, err := nearcache.Open(t.Context(), nearcache.Options{Redis: nearcachetest.NewRedis(t).Option(), Prefixes: []string{Prefix}})
		Check(t, err)
		defer CloseNode(t, client)
		cache := NewCache(t, client, nearcache.Config[V]{
			TTL: time.Second, StaleWhileRevalidate: time.Hour,
			Load: func(ctx context.Context, _ string) (V, error) {
				if _, refreshes := nearcache.Previous[V](ctx); refreshes && refresh != nil {
					return value, refresh()
				}
				return value, nil
			},
		})
		for range 5 {
			Get(t, cache, "1")
			time.Sleep(10 * time.Second)
		}
	})
	return logs.String()
}

func TestWarningsReachTheDefaultLoggerOnce(t *testing.T) {
	type healthy struct {
		Hash string   `json:"-" db:"-"`
		Tags []string `json:",omitempty"`
		At   time.Time
	}
	if log := defaultLog(t, &healthy{"hash", []string{}, time.Now()}, nil); log != "" {
		t.Errorf("a healthy program printed:\n%s", log)
	}
	for want, log := range map[string]string{
		"forgotten":  defaultLog(t, struct{ Kept, forgotten int }{1, 2}, nil),
		"oneof":      defaultLog(t, &struct{ Kind fmt.Stringer }{}, nil),
		"no table":   defaultLog(t, "", func() error { return errors.New("no table") }),
		"with a str": defaultLog(t, "", func() error { panic("secret") }),
	} {
		if strings.Count(log, "\n") != 1 || !strings.Contains(log, want) || strings.Contains(log, "secret") {
			t.Errorf("want one line with %q:\n%s", want, log)
		}
	}
}

func TestWarningAdvisesOnlyATagThatHelps(t *testing.T) {
	type tagged struct {
		Kept   int
		secret int `json:"-"`
	}
	if log := defaultLog(t, tagged{1, 2}, nil); !strings.Contains(log, "secret") || strings.Contains(log, "tag it") {
		t.Errorf("a field with the tag:\n%s", log)
	}
	if log := defaultLog(t, struct{ Count any }{1}, nil); !strings.Contains(log, "tag it") {
		t.Errorf("a field without the tag:\n%s", log)
	}
}

func TestHiddenColumnIsLoggedUnlessTheCodecIsExplicit(t *testing.T) {
	type config = nearcache.Config[user]
	ada := user{Name: "Ada", PasswordHash: "secret"}
	load := func(context.Context, string) (user, error) { return ada, nil }
	for name, use := range map[string]func(*testing.T, *nearcache.Client, config) error{
		"Get": func(t *testing.T, client *nearcache.Client, c config) error {
			_, err := NewCache(t, client, c).Get(t.Context(), "1")
			return err
		},
		"Set": func(t *testing.T, client *nearcache.Client, c config) error {
			return NewCache(t, client, c).Set(t.Context(), "1", ada)
		},
		"Tagged": func(t *testing.T, client *nearcache.Client, c config) error {
			_, err := NewTagged(t, client, c).GetMany(t.Context(), []string{"a/1", "a/2"})
			return err
		},
		"Keyed": func(t *testing.T, client *nearcache.Client, c config) error {
			keyed, err := nearcache.NewKeyed[int](NewCache(t, client, c))
			Check(t, err)
			return keyed.Set(t.Context(), 1, ada)
		},
	} {
		for want, codec := range map[int]nearcache.Codec[user]{1: {}, 0: nearcache.JSON[user]()} {
			virtualtime.Test(t, func(t *testing.T) {
				var logs Logs
				client := nearcachetest.NewClient(t, nearcache.Options{Prefixes: []string{Prefix}, Logger: logs.Logger()})
				Check(t, use(t, client, config{Load: load, Codec: codec}))
				if log := logs.String(); strings.Count(log, "user.PasswordHash") != want || strings.Contains(log, "secret") {
					t.Errorf("%s: want %d warnings and no data, got:\n%s", name, want, log)
				}
			})
		}
	}
}

// These types have the shape of generated protobuf messages.
type (
	openSetting struct {
		Value interface{ isValue() } `protobuf_oneof:"value"`
	}
	opaqueSetting struct {
		xxx_hidden_Value interface{ isValue() } `protobuf_oneof:"value"` //nolint:unused // as generated
	}
)

// oneofWarnings counts the warnings about VersionOf when a cache with that version and a loader is made. change may
// alter the config first.
func oneofWarnings[V any](t *testing.T, tagged bool, change func(*nearcache.Config[V])) (count int) {
	config := nearcache.Config[V]{
		Version: nearcache.VersionOf[V](),
		Load:    func(context.Context, string) (value V, err error) { return value, nil },
		Codec: nearcache.Codec[V]{
			Encode: func(V) ([]byte, error) { return nil, nil },
			Decode: func([]byte) (value V, err error) { return value, nil },
		},
	}
	if change != nil {
		change(&config)
	}
	virtualtime.Test(t, func(t *testing.T) {
		var logs Logs
		client := nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{Prefixes: []string{Prefix}, Logger: logs.Logger()})
		if tagged {
			NewTagged(t, client, config)
		} else {
			NewCache(t, client, config)
		}
		count = strings.Count(logs.String(), "VersionOf cannot see")
	})
	return count
}

func TestOneofUnderVersionOfIsLogged(t *testing.T) {
	type config = nearcache.Config[*openSetting]
	for name, test := range map[string]struct{ got, want int }{
		"a oneof":           {oneofWarnings[*openSetting](t, false, nil), 1},
		"with tags":         {oneofWarnings[*openSetting](t, true, nil), 1},
		"nested and opaque": {oneofWarnings[map[string][]*opaqueSetting](t, false, nil), 1},
		"another interface": {oneofWarnings[struct{ Extra any }](t, false, nil), 0},
		"with a suffix":     {oneofWarnings(t, false, func(c *config) { c.Version += "/1" }), 0},
		"a version by hand": {oneofWarnings(t, false, func(c *config) { c.Version = "release-0042" }), 0},
		// A new version would lose the only copy.
		"without a loader": {oneofWarnings(t, false, func(c *config) { c.Load = nil }), 0},
	} {
		if test.got != test.want {
			t.Errorf("%s: %d warnings, want %d", name, test.got, test.want)
		}
	}
}
