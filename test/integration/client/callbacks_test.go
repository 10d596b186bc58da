package client_test

import (
	"context"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestPanicErrorNamesTheFunction(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[string]{
			Load:   func(context.Context, string) (string, error) { panic("no ink") },
			Store:  func(context.Context, string, string) error { panic("no ink") },
			Remove: func(context.Context, string) error { panic("no ink") },
			Entry: func(key, _ string) nearcache.EntryOptions {
				if key == "entry" {
					panic("no ink")
				}
				return nearcache.EntryOptions{}
			},
		})
		_, err := cache.Get(t.Context(), "k")
		Mentions(t, err, "the loader panicked: no ink")
		Mentions(t, cache.Set(t.Context(), "k", "v"), "Config.Store panicked: no ink")
		Mentions(t, cache.Delete(t.Context(), "k"), "Config.Remove panicked: no ink")
		Mentions(t, cache.Set(t.Context(), "entry", "v"), "Config.Entry panicked: no ink")
	})
}
