package models_test

import (
	"context"
	"errors"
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
			TTL: time.Second, DetachedRefresh: true, StaleWhileRevalidate: time.Hour,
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
		"no table":   defaultLog(t, "", func() error { return errors.New("no table") }),
		"with a str": defaultLog(t, "", func() error { panic("secret") }),
	} {
		if strings.Count(log, "\n") != 1 || !strings.Contains(log, want) || strings.Contains(log, "secret") {
			t.Errorf("want one line with %q:\n%s", want, log)
		}
	}
}
