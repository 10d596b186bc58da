package models_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// An earlier release has stored an oldCart, and the next one reads it as a newCart.
type (
	oldCart struct{ Lines map[string]oldLine }
	oldLine struct{ Name string }

	newCart struct{ Lines map[string]newLine }
	newLine struct {
		Name  string
		Total int
	}
	cartConfig = nearcache.Config[newCart]
)

const absentField = "a value in Redis lacks a field"

var storedCart = oldCart{map[string]oldLine{"secret line": {"secret name"}}}

func loadCart(context.Context, string) (newCart, error) {
	return newCart{map[string]newLine{"secret line": {"secret name", 7}}}, nil
}

// releases returns the clients of two releases on one Redis. The later one has the logger.
func releases(t *testing.T, logger *slog.Logger) (earlier, later *nearcache.Client) {
	redis := nearcachetest.NewRedis(t)
	open := func(logger *slog.Logger) *nearcache.Client {
		options := nearcache.Options{Redis: redis.Option(), Prefixes: []string{Prefix}, Logger: logger}
		client, err := nearcache.Open(t.Context(), options)
		Check(t, err)
		t.Cleanup(func() { CloseNode(t, client) })
		return client
	}
	return open(slog.New(slog.DiscardHandler)), open(logger)
}

func storeOldCarts(t *testing.T, client *nearcache.Client, keys ...string) {
	cache := NewCache(t, client, nearcache.Config[oldCart]{})
	for _, key := range keys {
		Check(t, cache.Set(t.Context(), key, storedCart))
	}
}

func TestAbsentFieldIsLoggedOnce(t *testing.T) {
	t.Parallel()
	const key = "secret/1"
	config := cartConfig{Load: loadCart}
	for name, read := range map[string]func(*testing.T, *nearcache.Client) (newCart, error){
		"Get": func(t *testing.T, client *nearcache.Client) (newCart, error) {
			cache := NewCache(t, client, config)
			Get(t, cache, "42")
			return cache.Get(t.Context(), key)
		},
		"NoLoad": func(t *testing.T, client *nearcache.Client) (newCart, error) {
			return NewCache(t, client, config).Get(t.Context(), key, nearcache.NoLoad())
		},
		"GetMany": func(t *testing.T, client *nearcache.Client) (newCart, error) {
			carts, err := NewCache(t, client, config).GetMany(t.Context(), []string{"42", key})
			return carts[key], err
		},
		"GetFunc": func(t *testing.T, client *nearcache.Client) (newCart, error) {
			return NewCache(t, client, cartConfig{}).GetFunc(t.Context(), key, loadCart)
		},
		"Keyed": func(t *testing.T, client *nearcache.Client) (newCart, error) {
			keyed, err := nearcache.NewKeyed[int](NewCache(t, client, config))
			Check(t, err)
			return keyed.Get(t.Context(), 42)
		},
		"Update": func(t *testing.T, client *nearcache.Client) (newCart, error) {
			keep := func(cart newCart, _ bool) (newCart, error) { return cart, nil }
			return NewCache(t, client, config).Update(t.Context(), key, keep)
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var logs Logs
			earlier, later := releases(t, logs.Logger())
			storeOldCarts(t, earlier, key, "42")
			cart, err := read(t, later)
			Check(t, err)
			if got := cart.Lines["secret line"]; got != (newLine{Name: "secret name"}) {
				t.Errorf("got %v, want the stored line", got)
			}
			wantAbsentTotal(t, logs.String())
		})
	}
}

func wantAbsentTotal(t *testing.T, log string) {
	t.Helper()
	namesBoth := strings.Contains(log, "field=Lines[].Total") && strings.Contains(log, "set Config.Version")
	if strings.Count(log, absentField) != 1 || !namesBoth || strings.Contains(log, "secret") {
		t.Errorf("want one line with the field and the remedy, and no data:\n%s", log)
	}
}

func TestAbsentFieldOfATaggedItem(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var logs Logs
		earlier, later := releases(t, logs.Logger())
		Check(t, NewTagged(t, earlier, nearcache.Config[oldCart]{}).Set(t.Context(), "secret/1", storedCart))
		_, err := NewTagged(t, later, cartConfig{Load: loadCart}).Get(t.Context(), "secret/1")
		Check(t, err)
		wantAbsentTotal(t, logs.String())
	})
}

// The test replaces slog.Default, so it is not parallel.
func TestAbsentFieldReachesTheDefaultLogger(t *testing.T) {
	var logs Logs
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(logs.Logger())
	VirtualAlone(t, func(t *testing.T) {
		earlier, later := releases(t, nil)
		storeOldCarts(t, earlier, "1")
		Get(t, NewCache(t, later, cartConfig{Load: loadCart}), "1")
	})
	wantAbsentTotal(t, logs.String())
}

func TestOldNodeNoticesAnAbsentField(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var logs Logs
		earlier, later := releases(t, logs.Logger())
		cache := NewCache(t, later, cartConfig{Load: loadCart})
		for range 1000 {
			Get(t, cache, "healthy", nearcache.BypassL1)
		}
		time.Sleep(time.Minute)
		if log := logs.String(); strings.Contains(log, absentField) {
			t.Fatalf("a healthy cache has logged:\n%s", log)
		}
		keys := Numbered("old", 233)
		storeOldCarts(t, earlier, keys...)
		_, err := cache.GetMany(t.Context(), keys)
		Check(t, err)
		wantAbsentTotal(t, logs.String())
	})
}

func TestCachesThatAcceptAnAbsentField(t *testing.T) {
	t.Parallel()
	type optionalCart struct {
		Lines map[string]struct {
			Name  string
			Total int `json:",omitzero"`
		}
	}
	readWith := func(config cartConfig) func(*testing.T, *nearcache.Client) {
		return func(t *testing.T, client *nearcache.Client) { Get(t, NewCache(t, client, config), "1") }
	}
	for name, read := range map[string]func(*testing.T, *nearcache.Client){
		"no loader":      readWith(cartConfig{}),
		"explicit codec": readWith(cartConfig{Load: loadCart, Codec: nearcache.JSON[newCart]()}),
		"omitzero": func(t *testing.T, client *nearcache.Client) {
			load := func(context.Context, string) (cart optionalCart, _ error) { return cart, nil }
			Get(t, NewCache(t, client, nearcache.Config[optionalCart]{Load: load}), "1")
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var logs Logs
			earlier, later := releases(t, logs.Logger())
			storeOldCarts(t, earlier, "1")
			read(t, later)
			if log := logs.String(); strings.Contains(log, absentField) {
				t.Error(log)
			}
		})
	}
}

// A release that keeps its Version says that it can read the earlier values.
func TestSameVersionAcceptsAnAbsentField(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var logs Logs
		earlier, later := releases(t, logs.Logger())
		Check(t, NewCache(t, earlier, nearcache.Config[oldCart]{Version: "1"}).Set(t.Context(), "1", storedCart))
		Get(t, NewCache(t, later, cartConfig{Version: "1", Load: loadCart}), "1")
		if log := logs.String(); strings.Contains(log, absentField) {
			t.Error(log)
		}
	})
}
