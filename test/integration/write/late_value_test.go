package write_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// stringWrites are the writes of a value, which go on if their caller leaves.
var stringWrites = map[string]func(ctx context.Context, cache *nearcache.Cache[string], key, value string) error{
	"Set": func(ctx context.Context, cache *nearcache.Cache[string], key, value string) error {
		return cache.Set(ctx, key, value)
	},
	"SetMany": func(ctx context.Context, cache *nearcache.Cache[string], key, value string) error {
		return cache.SetMany(ctx, map[string]string{key: value})
	},
}

// withLateValue returns a cache whose key "k" gets the value "late" after a delay, although its caller has left.
func withLateValue(
	t *testing.T, write string, delay time.Duration, load func(context.Context, string) (string, error),
) (*Memory, *nearcache.Cache[string]) {
	server := StartMemory(t)
	server.Observe(func(command []string) {
		if slices.Contains(command, "late") {
			time.Sleep(delay)
		}
	})
	options := OptionsFor(server)
	options.Redis.PipelineMultiplex = 8 // later writes all but surely take other connections
	cache := StringCache(t, Open(t, options), load)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := stringWrites[write](ctx, cache, "k", "late"); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("the first write returned %v", err)
	}
	return server, cache
}

func TestLateValueOverwritesNoLaterWrite(t *testing.T) {
	t.Parallel()
	later := map[string]func(*testing.T, *nearcache.Cache[string]) (want string){
		"Delete": func(t *testing.T, cache *nearcache.Cache[string]) string {
			Check(t, cache.Delete(t.Context(), "k"))
			return ""
		},
		"Update": func(t *testing.T, cache *nearcache.Cache[string]) string {
			_, err := cache.Update(t.Context(), "k", func(string, bool) (string, error) { return "new", nil })
			Check(t, err)
			return "new"
		},
	}
	for name, write := range stringWrites {
		later[name] = func(t *testing.T, cache *nearcache.Cache[string]) string {
			Check(t, write(t.Context(), cache, "k", "new"))
			return "new"
		}
	}
	for first := range stringWrites {
		for second, write := range later {
			RunVirtual(t, first+" and "+second, func(t *testing.T) {
				server, cache := withLateValue(t, first, 200*time.Millisecond, nil)
				want := write(t, cache)
				time.Sleep(time.Second)
				if held, _ := Stored(t, server, Prefix+"k"); held != want {
					t.Errorf("Redis holds %q, want %q", held, want)
				}
			})
		}
	}
}

// A write with an ended context is still sent, so the last one of a series must stay.
func TestCancelledWritesKeepTheirOrder(t *testing.T) {
	t.Parallel()
	for name, write := range stringWrites {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			cache := StringCache(t, Open(t, OptionsFor(server)), nil)
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			for i := range 100 {
				_ = write(ctx, cache, "k", strconv.Itoa(i)) // it returns the context's error
			}
			time.Sleep(time.Second)
			if held, _ := Stored(t, server, Prefix+"k"); held != "99" {
				t.Errorf("Redis holds %q", held)
			}
		})
	}
}

// On a hung connection, a late value blocks only its own key, and only until the node gives up that connection.
func TestHungLateValueBlocksOnlyItsKey(t *testing.T) {
	t.Parallel()
	const hang = 50 * time.Second
	for name, write := range stringWrites {
		RunVirtual(t, name, func(t *testing.T) {
			server, cache := withLateValue(t, "Set", hang, nil)
			Check(t, write(t.Context(), cache, "other", "new"))
			began := time.Now()
			if err := write(t.Context(), cache, "k", "held back"); !errors.Is(err, nearcache.ErrUnavailable) {
				t.Errorf("a write of the key returned %v", err)
			}
			if err := cache.Delete(t.Context(), "k"); !errors.Is(err, nearcache.ErrPending) {
				t.Errorf("a deletion of the key returned %v", err)
			}
			if took := time.Since(began); took > 2*nearcache.DefaultRemoteTimeout {
				t.Errorf("both took %v", took)
			}
			time.Sleep(3 * time.Second)
			if held, exists := Stored(t, server, Prefix+"k"); exists {
				t.Errorf("the write that was held back has stored %q", held)
			}
			Check(t, write(t.Context(), cache, "k", "new"))
		})
	}
}

// A cache with a loader deletes the key after a late value, so its invalidations need not wait.
func TestLateValueDelaysNoInvalidationOfALoadedItem(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		_, cache := withLateValue(t, "Set", 50*time.Second, FromSource)
		Check(t, cache.Invalidate(t.Context(), "k"))
	})
}

// Cancelled writes of one key arrive ten times as fast as Redis answers them in order.
func TestCancelledWritesOfAHotKeyDoNotPileUp(t *testing.T) {
	const pace = time.Millisecond
	VirtualAlone(t, func(t *testing.T) {
		server := StartMemory(t)
		cache := StringCache(t, Open(t, OptionsFor(server)), nil)
		server.SetLatency(5 * pace)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		before := runtime.NumGoroutine()
		for range 5000 {
			_ = cache.Set(ctx, "k", "cancelled") // it returns the context's error
			time.Sleep(pace)
		}
		const waiting = int(nearcache.DefaultRemoteTimeout / pace)
		if added := runtime.NumGoroutine() - before; added > 3*waiting {
			t.Errorf("%d more goroutines, want at most three for each of %d writes", added, waiting)
		}
		time.Sleep(2 * nearcache.DefaultRemoteTimeout)
		Check(t, cache.Set(t.Context(), "k", "new"))
	})
}
