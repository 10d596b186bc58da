package read_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A loader's read sees a write from before the load, although the push of that write is late.
func TestNestedReadWithALatePush(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"Get", "GetMany", "DoCache"} {
		RunVirtual(t, way, func(t *testing.T) {
			server := StartMemory(t)
			client, wrapped := Wrapped(t, OptionsFor(server))
			input := NewCache(t, client, nearcache.Config[string]{Name: "input", Prefix: Prefix + "in:", Codec: nearcache.String()})
			read := func(ctx context.Context, key string) (string, error) {
				switch way {
				case "Get":
					return input.Get(ctx, key)
				case "GetMany":
					items, err := input.GetMany(ctx, []string{key})
					return items[key], err
				}
				return wrapped.DoCache(ctx, wrapped.B().Get().Key(Prefix+"in:"+key).Cache(), time.Hour).ToString()
			}
			derived := NewCache(t, client, nearcache.Config[string]{Prefix: Prefix + "out:", Codec: nearcache.String(), Load: read})
			wantOld := func() {
				t.Helper()
				if value, err := read(t.Context(), "k"); value != "old" || err != nil {
					t.Fatalf("outside of a loader: %q, %v", value, err)
				}
			}
			server.Do(t, "SET", Prefix+"in:k", "old")
			Fence(t, client)
			wantOld()
			time.Sleep(time.Millisecond)
			server.DelayLinks(100 * time.Millisecond)
			server.Do(t, "SET", Prefix+"in:k", "new")
			wantOld() // the push is late
			Want(t, derived, "k", "new")
			if value, _ := Stored(t, server, Prefix+"out:k"); value != "new" {
				t.Errorf("Redis holds %q", value)
			}
		})
	}
}

// A result that is built on a fail-safe value is stale too, and is not stored.
func TestNestedReadOfAStaleValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, client, input, fail, _ := failing(t, nearcache.FailSafe{MaxAge: time.Hour})
		derived := NewCache(t, client, nearcache.Config[string]{
			Name: "derived", Prefix: Prefix + "out:", Codec: nearcache.String(),
			Load: func(ctx context.Context, key string) (string, error) { return input.Get(ctx, key) },
		})
		Want(t, input, "k", "loaded")
		fail.Store(&errSource)
		server.Do(t, "DEL", Prefix+"k")
		Fence(t, client)
		if item, err := derived.GetItem(t.Context(), "k"); item.Value != "loaded" || !item.Stale || err != nil {
			t.Errorf("%+v, %v", item, err)
		}
		if value, ok := Stored(t, server, Prefix+"out:k"); ok || InLocal(derived, "k") {
			t.Errorf("the result is kept; Redis holds %q", value)
		}
	})
}
