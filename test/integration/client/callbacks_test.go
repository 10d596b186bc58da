package client_test

import (
	"bytes"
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

func TestPanicErrorHasOnlyItsTwoFields(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[string]{
			Load: func(context.Context, string) (string, error) { panic("no ink") },
		})
		_, err := cache.Get(t.Context(), "k")
		panicked, ok := err.(*nearcache.PanicError) //nolint:errorlint // programs assert the type
		if !ok || !bytes.HasPrefix(panicked.Stack, []byte("goroutine ")) {
			t.Fatalf("got %#v, want a PanicError with a stack trace", err)
		}
		// The conversion compiles only while an unkeyed literal does.
		type fields = struct {
			Value any
			Stack []byte
		}
		copied, bare := nearcache.PanicError(fields{panicked.Value, panicked.Stack}), nearcache.PanicError(fields{"no ink", nil})
		Mentions(t, &copied, "the loader panicked: no ink")
		Mentions(t, &bare, "a callback panicked: no ink")
	})
}
