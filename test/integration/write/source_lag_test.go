package write_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// A written value does not always answer the next read. The load that follows must not store what a lagging source still has.
func TestSourceLagCoversWrites(t *testing.T) {
	type cache = *nearcache.Cache[string]
	const lag = time.Second
	set := func(ctx context.Context, c cache) error { return c.Set(ctx, "k", "new") }
	writes := map[string]struct {
		through bool
		do      func(context.Context, cache) error
	}{
		"Set":            {do: set},
		"SetMany":        {do: func(ctx context.Context, c cache) error { return c.SetMany(ctx, map[string]string{"k": "new"}) }},
		"Set with Store": {through: true, do: set},
		"Update with Store": {through: true, do: func(ctx context.Context, c cache) error {
			_, err := c.Update(ctx, "k", func(string, bool) (string, error) { return "new", nil })
			return err
		}},
	}
	reasons := map[string]func(writer *nearcache.Config[string]){
		"another version": func(c *nearcache.Config[string]) { c.Version = "2" },
		"a short TTL":     func(c *nearcache.Config[string]) { c.TTL = time.Millisecond },
		"NoStore": func(c *nearcache.Config[string]) {
			c.Entry = func(string, string) nearcache.EntryOptions { return nearcache.EntryOptions{NoStore: true} }
		},
	}
	for name, write := range writes {
		for reason, change := range reasons {
			RunVirtual(t, name+", "+reason, func(t *testing.T) {
				server, replica := StartRedis(t), NewSource(map[string]string{"k": "old"})
				config := nearcache.Config[string]{Codec: nearcache.String(), SourceLag: lag, Load: replica.Load}
				reader := NewCache(t, Open(t, OptionsFor(server)), config)
				if change(&config); write.through {
					config.Store = func(context.Context, string, string) error {
						time.Sleep(2 * lag) // the lag counts from the commit
						return nil
					}
				}
				Check(t, write.do(t.Context(), NewCache(t, Open(t, OptionsFor(server)), config)))
				time.Sleep(lag / 2)
				Want(t, reader, "k", "old")
				replica.Set("k", "new")
				Want(t, reader, "k", "new", nearcache.Fresh())
			})
		}
	}
}

// A written value may be due before the source has it. Its refresh must wait for the end of the lag.
func TestSourceLagCoversRefreshes(t *testing.T) {
	const lag = 2 * time.Second
	for name, config := range map[string]nearcache.Config[string]{
		"StaleWhileRevalidate": {TTL: lag / 2, DetachedRefresh: true, StaleWhileRevalidate: time.Hour},
		"RefreshAhead":         {TTL: time.Minute, DetachedRefresh: true, RefreshAhead: 0.99},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, replica := StartRedis(t), NewSource(map[string]string{"k": "old"})
			config.Codec, config.SourceLag, config.Load = nearcache.String(), lag, replica.Load
			Check(t, NewCache(t, Open(t, OptionsFor(server)), config).Set(t.Context(), "k", "new"))
			reader := NewCache(t, Open(t, OptionsFor(server)), config) // it has not seen the write
			for range 10 {
				Want(t, reader, "k", "new")
				time.Sleep(lag / 10)
			}
			replica.Set("k", "newer")
			for range 20 { // the value is still far from its expiry
				Get(t, reader, "k")
				time.Sleep(time.Second)
			}
			Want(t, reader, "k", "newer")
		})
	}
}

// What a loader reads from a database replica that may be behind is served, and cached once the replica must have
// caught up.
func TestSourceLag(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		values := func(_ context.Context, keys []string) (map[string]string, error) {
			items := make(map[string]string)
			for _, key := range keys {
				items[key] = "v"
			}
			return items, nil
		}
		const lag = 500 * time.Millisecond
		config := nearcache.Config[string]{Codec: nearcache.String(), SourceLag: lag, LoadMany: values}
		writer, reader := NewCache(t, Open(t, OptionsFor(server)), config), NewCache(t, Open(t, OptionsFor(server)), config)
		for _, key := range []string{"k", "{tag}k"} {
			began := time.Now()
			Check(t, writer.Delete(t.Context(), key))
			Want(t, reader, key, "v")
			items, err := reader.GetMany(t.Context(), []string{key})
			Check(t, err)
			_, kept := Stored(t, server, Prefix+key)
			if items[key] != "v" || kept {
				t.Errorf("%q: %v; kept at once: %t", key, items, kept)
			}
			Eventually(t, "a later load is kept", func() bool {
				Want(t, reader, key, "v")
				_, kept := Stored(t, server, Prefix+key)
				return kept
			})
			if took := time.Since(began); took < lag {
				t.Errorf("%q was kept after %v", key, took)
			}
		}
	})
}

// What a source that lags still has is cached nowhere, either, without Redis, after everything was invalidated, and by
// FailSafe.
func TestSourceLagElsewhere(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	failure := errors.New("the database is away")
	for name, client := range map[string]*nearcache.Client{"with Redis": Open(t, OptionsFor(server)), "without": nearcachetest.NewClient(t, nearcache.Options{})} {
		var away atomic.Bool
		var loads atomic.Int64
		cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), SourceLag: 5 * time.Minute, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
			Load: func(context.Context, string) (string, error) {
				if away.Load() {
					return "", failure
				}
				loads.Add(1)
				return "old", nil
			}})
		for how, invalidate := range map[string]func() error{
			"Delete":           func() error { return cache.Delete(t.Context(), "k") },
			"InvalidatePrefix": func() error { return client.InvalidatePrefix(t.Context(), Prefix) },
		} {
			Check(t, invalidate())
			before := loads.Load()
			Want(t, cache, "k", "old")
			Want(t, cache, "k", "old")
			if n := loads.Load() - before; n != 2 {
				t.Errorf("%s, after %s: %d loads for 2 reads", name, how, n)
			}
			away.Store(true)
			if value, err := cache.Get(t.Context(), "k"); !errors.Is(err, failure) {
				t.Errorf("%s, after %s: FailSafe returns %q, %v", name, how, value, err)
			}
			away.Store(false)
		}
	}
}
