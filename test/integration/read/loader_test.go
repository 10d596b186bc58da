package read_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestLoaderThatMisbehaves(t *testing.T) {
	t.Parallel()
	failure := errors.New("the database is on fire")
	start := func(t *testing.T, config nearcache.Config[string]) (Redis, *nearcache.Client, *nearcache.Cache[string]) {
		t.Helper()
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		config.Codec = nearcache.String()
		return server, client, NewCache(t, client, config)
	}
	// again checks that a failure is cached nowhere: not as a value, not as a lease that others would wait for.
	again := func(t *testing.T, server Redis, cache *nearcache.Cache[string]) {
		t.Helper()
		if value, ok := Stored(t, server, Prefix+"k"); ok {
			t.Errorf("Redis holds %q", value)
		}
		Want(t, cache, "k", "second time")
	}
	var once sync.Map
	first := func(t *testing.T) bool {
		_, loaded := once.LoadOrStore(t.Name(), true)
		return !loaded
	}

	t.Run("error", func(t *testing.T) {
		t.Parallel()
		server, client, cache := start(t, nearcache.Config[string]{Load: func(context.Context, string) (string, error) {
			if first(t) {
				return "", failure
			}
			return "second time", nil
		}})
		if _, err := cache.Get(t.Context(), "k"); err != failure { //nolint:errorlint // it is promised as it is
			t.Errorf("the loader's error arrives as %v", err)
		}
		again(t, server, cache)
		if stats := StatsOf(client); stats.LoadErrors != 1 || stats.Loads != 2 {
			t.Errorf("%+v", stats)
		}
	})

	t.Run("panic", func(t *testing.T) {
		t.Parallel()
		server, _, cache := start(t, nearcache.Config[string]{Load: func(context.Context, string) (string, error) {
			if first(t) {
				panic(failure)
			}
			return "second time", nil
		}})
		_, err := cache.Get(t.Context(), "k")
		var panicked *nearcache.PanicError
		if !errors.As(err, &panicked) || panicked.Value != any(failure) || !errors.Is(err, failure) {
			t.Fatalf("%#v", err)
		}
		Mentions(t, err, "panicked", failure.Error())
		if !strings.Contains(string(panicked.Stack), "TestLoaderThatMisbehaves") {
			t.Errorf("the stack does not show the loader:\n%s", panicked.Stack)
		}
		again(t, server, cache)
	})

	t.Run("panic with something else", func(t *testing.T) {
		t.Parallel()
		server, _, cache := start(t, nearcache.Config[string]{Load: func(context.Context, string) (string, error) {
			if first(t) {
				panic("a text")
			}
			return "second time", nil
		}})
		_, err := cache.Get(t.Context(), "k")
		Mentions(t, err, "a text")
		if errors.Unwrap(err) != nil {
			t.Errorf("it unwraps to %v", errors.Unwrap(err))
		}
		again(t, server, cache)
	})

	t.Run("Goexit", func(t *testing.T) {
		t.Parallel()
		server, _, cache := start(t, nearcache.Config[string]{Load: func(context.Context, string) (string, error) {
			if first(t) {
				runtime.Goexit()
			}
			return "second time", nil
		}})
		_, err := cache.Get(t.Context(), "k")
		var panicked *nearcache.PanicError
		if !errors.As(err, &panicked) || panicked.Value != nil {
			t.Fatalf("%#v", err)
		}
		Mentions(t, err, "Goexit")
		again(t, server, cache)
	})

	RunVirtual(t, "longer than LoadTimeout", func(t *testing.T) {
		server, _, cache := start(t, nearcache.Config[string]{
			LoadTimeout: 50 * time.Millisecond,
			Load: func(ctx context.Context, _ string) (string, error) {
				if first(t) {
					<-ctx.Done()
					return "", fmt.Errorf("the database: %w", ctx.Err())
				}
				return "second time", nil
			},
		})
		if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v", err)
		}
		again(t, server, cache)
	})

	RunVirtual(t, "deaf to its context", func(t *testing.T) {
		stop := NewCheckpoint(t)
		stop.Arm()
		defer stop.Release()
		_, _, cache := start(t, nearcache.Config[string]{
			LoadTimeout: 10 * time.Millisecond,
			Load: func(context.Context, string) (string, error) {
				stop.Pass()
				return "late", nil
			},
		})
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := cache.Get(ctx, "k"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("its caller is not let go: %v", err)
		}
	})

	t.Run("value that cannot be encoded", func(t *testing.T) {
		t.Parallel()
		server := StartRedis(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[any]{
			Load: func(context.Context, string) (any, error) { return func() {}, nil },
		})
		if value := Get(t, cache, "k"); value == nil {
			t.Error("who waited for it got nothing")
		}
		if value, ok := Stored(t, server, Prefix+"k"); ok {
			t.Errorf("Redis holds %q", value)
		}
	})

	t.Run("value that is reserved", func(t *testing.T) {
		t.Parallel()
		const reserved = "\x00nearcache\x00lease\x00mine"
		server, _, cache := start(t, nearcache.Config[string]{Codec: nearcache.String(), Load: func(context.Context, string) (string, error) { return reserved, nil }})
		Want(t, cache, "k", reserved)
		if value, ok := Stored(t, server, Prefix+"k"); ok {
			t.Errorf("Redis holds %q", value)
		}
	})
}

func TestLoaderThatReturnsNil(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	type item struct{ Name string }
	missing := func(t *testing.T, err error) {
		t.Helper()
		if !errors.Is(err, nearcache.ErrNotFound) {
			t.Fatalf("got %v, want ErrNotFound", err)
		}
	}

	pointers := NewCache(t, client, nearcache.Config[*item]{Name: "pointers", Prefix: Prefix + "p:",
		Load: func(context.Context, string) (*item, error) { return nil, nil }})
	_, err := pointers.Get(t.Context(), "k")
	missing(t, err)

	nothing := nearcache.Codec[any]{
		Encode: func(any) ([]byte, error) { return nil, errors.New("nothing is to be stored") },
		Decode: func([]byte) (any, error) { return nil, errors.New("nothing is stored") },
	}
	interfaces := NewCache(t, client, nearcache.Config[any]{Name: "interfaces", Prefix: Prefix + "i:", Codec: nothing,
		Load: func(context.Context, string) (any, error) { return nil, nil }})
	_, err = interfaces.Get(t.Context(), "k")
	missing(t, err)

	typed := NewCache(t, client, nearcache.Config[any]{Name: "typed", Prefix: Prefix + "t:", Codec: nothing,
		Load: func(context.Context, string) (any, error) { return (*time.Location)(nil), nil }})
	_, err = typed.Get(t.Context(), "k")
	missing(t, err)

	// An empty slice or map is a value, also a nil one.
	slices := NewCache(t, client, nearcache.Config[[]string]{Name: "slices", Prefix: Prefix + "s:",
		Load: func(context.Context, string) ([]string, error) { return nil, nil }})
	if value := Get(t, slices, "k"); len(value) != 0 {
		t.Errorf("%q", value)
	}
}

func TestNoLoader(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := StringCache(t, client, nil)
	if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("%v", err)
	}
	items, err := cache.GetMany(t.Context(), []string{"k", "l"})
	if err != nil || len(items) != 0 {
		t.Errorf("GetMany: %q, %v", items, err)
	}
	server.Do(t, "SET", Prefix+"k", "v")
	Fence(t, client)
	Want(t, cache, "k", "v")
}

func TestNegativeTTL(t *testing.T) {
	t.Parallel()

	t.Run("none", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		database := NewSource(map[string]string{})
		cache := StringCache(t, Open(t, OptionsFor(server)), database.Load)
		for range 3 {
			if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("%v", err)
			}
		}
		if n := database.Loads.Load(); n != 3 {
			t.Errorf("%d loads for 3 reads", n)
		}
		if value, ok := Stored(t, server, Prefix+"k"); ok {
			t.Errorf("Redis holds %q", value)
		}
	})

	t.Run("remembered by all nodes", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		database := NewSource(map[string]string{})
		var clients []*nearcache.Client
		var caches []*nearcache.Cache[string]
		for range 2 {
			client := Open(t, OptionsFor(server))
			clients = append(clients, client)
			caches = append(caches, NewCache(t, client, nearcache.Config[string]{
				Codec: nearcache.String(), Load: database.Load, NegativeTTL: time.Hour,
			}))
		}
		for i, cache := range caches {
			Eventually(t, "L1 knows", func() bool {
				if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
					t.Fatalf("%v", err)
				}
				return StatsOf(clients[i]).LocalNegatives > 0
			})
			items, err := cache.GetMany(t.Context(), []string{"k"})
			if err != nil || len(items) != 0 {
				t.Errorf("GetMany: %q, %v", items, err)
			}
		}
		if n := database.Loads.Load(); n != 1 {
			t.Errorf("%d loads", n)
		}

		// Whoever writes the item ends that.
		server.Do(t, "SET", Prefix+"k", "born")
		for i, cache := range caches {
			Fence(t, clients[i])
			Want(t, cache, "k", "born")
		}
	})

	RunVirtual(t, "for its time", func(t *testing.T) {
		const life = 200 * time.Millisecond
		database := NewSource(map[string]string{})
		cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), nearcache.Config[string]{
			Codec: nearcache.String(), Load: database.Load, NegativeTTL: life,
		})
		if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("%v", err)
		}
		database.Set("k", "born") // without a word to the cache
		time.Sleep(life + 2*time.Millisecond)
		Want(t, cache, "k", "born")
	})
}
