package write_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// stringWrites are the writes of a value, which go on if their caller leaves.
var stringWrites = map[string]stringWrite{
	"Set": func(ctx context.Context, cache *nearcache.Cache[string], key, value string) error {
		return cache.Set(ctx, key, value)
	},
	"SetMany": func(ctx context.Context, cache *nearcache.Cache[string], key, value string) error {
		return cache.SetMany(ctx, map[string]string{key: value})
	},
}

func update(ctx context.Context, cache *nearcache.Cache[string], key, value string) error {
	_, err := cache.Update(ctx, key, func(string, bool) (string, error) { return value, nil })
	return err
}

type stringWrite = func(ctx context.Context, cache *nearcache.Cache[string], key, value string) error

// writeLate gives the key "k" a value after a delay, although its caller has left. The value is large, so that it
// takes a connection of its own.
func writeLate(t *testing.T, server *Memory, cache *nearcache.Cache[string], write stringWrite, delay time.Duration) {
	late := strings.Repeat("late", 64<<10)
	server.Observe(func(command []string) {
		if slices.ContainsFunc(command, func(word string) bool { return strings.Contains(word, late) }) {
			time.Sleep(delay)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := write(ctx, cache, "k", late); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("the first write returned %v", err)
	}
}

// withLateValue returns a new cache after writeLate.
func withLateValue(
	t *testing.T, write stringWrite, delay time.Duration, load func(context.Context, string) (string, error),
) (*Memory, *nearcache.Cache[string]) {
	server := StartMemory(t)
	cache := StringCache(t, Open(t, OptionsFor(server)), load)
	writeLate(t, server, cache, write, delay)
	return server, cache
}

func TestLateValueOverwritesNoLaterWrite(t *testing.T) {
	t.Parallel()
	writes := maps.Clone(stringWrites)
	writes["Update"] = update
	for first, late := range writes {
		for second, write := range writes {
			RunVirtual(t, first+" and "+second, func(t *testing.T) {
				server, cache := withLateValue(t, late, 200*time.Millisecond, nil)
				Check(t, write(t.Context(), cache, "k", "new"))
				time.Sleep(time.Second)
				if held, _ := Stored(t, server, Prefix+"k"); held != "new" {
					t.Errorf("Redis holds %.20q", held)
				}
			})
		}
		RunVirtual(t, first+" and Delete", func(t *testing.T) {
			server, cache := withLateValue(t, late, 200*time.Millisecond, nil)
			Check(t, cache.Delete(t.Context(), "k"))
			time.Sleep(time.Second)
			if held, exists := Stored(t, server, Prefix+"k"); exists {
				t.Errorf("Redis holds %.20q", held)
			}
		})
	}
}

// On a hung connection, a late value fails only the writes of its key, until the node gives up that connection.
func TestHungLateValueFailsOnlyItsKey(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, cache := withLateValue(t, stringWrites["Set"], 50*time.Second, nil)
		wantOnlyKey := func(err, want error) {
			t.Helper()
			if byKey := KeyErrorsOf(t, err); len(byKey) != 1 || !errors.Is(byKey["k"], want) {
				t.Errorf("got %v, want %v for the one key", err, want)
			}
		}
		began := time.Now()
		wantOnlyKey(cache.SetMany(t.Context(), map[string]string{"k": "new", "other": "new"}), nearcache.ErrUnavailable)
		Want(t, cache, "other", "new")
		wantOnlyKey(cache.DeleteMany(t.Context(), []string{"k", "other"}), nearcache.ErrPending)
		if _, exists := Stored(t, server, Prefix+"other"); exists {
			t.Error("the other key was not deleted")
		}
		if took := time.Since(began); took > 3*nearcache.DefaultRemoteTimeout {
			t.Errorf("both batches took %v", took)
		}
		if err := cache.Set(t.Context(), "k", "new"); !errors.Is(err, nearcache.ErrUnavailable) {
			t.Errorf("Set returned %v", err)
		}
		time.Sleep(3 * time.Second)
		Check(t, cache.Set(t.Context(), "k", "new"))
	})
}

// A cache with a loader deletes the key after a late value, so its invalidations need not wait.
func TestLateValueDelaysNoInvalidationOfALoadedItem(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		_, cache := withLateValue(t, stringWrites["Set"], 50*time.Second, FromSource)
		Check(t, cache.Invalidate(t.Context(), "k"))
	})
}

// Cancelled writes of one key arrive ten times in each round trip. All are sent, and they hold up no patient caller.
func TestCancelledWritesOfAHotKeyDoNotQueue(t *testing.T) {
	t.Parallel()
	const cancelled, roundTrip = 1000, 10 * time.Millisecond
	for name, write := range stringWrites {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			cache := StringCache(t, Open(t, OptionsFor(server)), nil)
			server.SetLatency(roundTrip / 2)
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			for range cancelled {
				_ = write(ended, cache, "k", "cancelled") // it returns the context's error
				time.Sleep(roundTrip / 10)
			}
			ctx, stop := context.WithTimeout(t.Context(), 3*roundTrip)
			defer stop()
			Check(t, write(ctx, cache, "k", "new"))
			time.Sleep(time.Second)
			Want(t, cache, "k", "new")
			if sent := Calls(t, server, "set"); sent < cancelled+1 {
				t.Errorf("%d of %d writes were sent", sent, cancelled+1)
			}
		})
	}
}

// withLateStore returns a cache with NoMarkers, whose loaded value of "k" reaches Redis a second after its timeout.
func withLateStore(t *testing.T, batch bool) (server *Memory, cache *nearcache.Cache[string], fail func()) {
	server, late := StartMemory(t), strings.Repeat("late", 64<<10)
	server.Observe(func(command []string) {
		if command[0] == "SET" && command[1] == Prefix+"k" && strings.Contains(command[2], late) {
			time.Sleep(nearcache.DefaultRemoteTimeout + time.Second)
		}
	})
	var failing atomic.Bool
	cache = NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{
		NoMarkers: true, TTL: time.Minute, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
			if failing.Load() {
				return nil, errors.New("the database is down")
			}
			return map[string]string{"k": late, "other": "v"}, nil
		},
	})
	time.Sleep(time.Second)
	keys := []string{"k"}
	if batch {
		keys = append(keys, "other")
	}
	_, err := cache.GetMany(t.Context(), keys)
	Check(t, err)
	return server, cache, func() { failing.Store(true) }
}

func TestLateStoreOfALoad(t *testing.T) {
	t.Parallel()
	for name, batch := range map[string]bool{"one key": false, "a batch": true} {
		RunVirtual(t, name+" keeps its last good value", func(t *testing.T) {
			_, cache, fail := withLateStore(t, batch)
			fail()
			time.Sleep(5 * time.Minute)
			_, err := cache.Get(t.Context(), "k")
			Check(t, err)
		})
		RunVirtual(t, name+" undoes no invalidation", func(t *testing.T) {
			server, cache, _ := withLateStore(t, batch)
			if err := cache.Invalidate(t.Context(), "k"); !errors.Is(err, nearcache.ErrPending) {
				Check(t, err)
			}
			time.Sleep(10 * time.Second)
			if held, exists := Stored(t, server, Prefix+"k"); exists {
				t.Errorf("Redis holds %.20q", held)
			}
		})
	}
}
