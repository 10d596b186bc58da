package write_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
)

func storeNothing(context.Context, string, string) error { return nil }

func entryOf(ttl time.Duration) func(string, string) nearcache.EntryOptions {
	return func(string, string) nearcache.EntryOptions { return nearcache.EntryOptions{TTL: ttl} }
}

func updateTo(value string) func(string, bool) (string, error) {
	return func(string, bool) (string, error) { return value, nil }
}

func wantNoTTL(t *testing.T, server Redis, key string) {
	t.Helper()
	if left := Remaining(t, server, key); left != -time.Millisecond {
		t.Errorf("the PTTL of %s is %v, want -1ms", key, left)
	}
}

// onBothServers runs a test on the in-memory Redis, and on a real one, which runs the Lua scripts.
func onBothServers(t *testing.T, test func(*testing.T, Redis)) {
	t.Parallel()
	RunVirtual(t, "memory", func(t *testing.T) { test(t, StartRedis(t)) })
	t.Run("real", func(t *testing.T) { test(t, StartRedis(t)) })
}

func TestCacheWithoutALoaderNeedsATTL(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, config := Open(t, OptionsFor(StartMemory(t))), stringConfig{Prefix: Prefix, LocalTTL: time.Hour}
		_, plain := nearcache.New(client, config)
		_, tagged := nearcache.NewTagged(client, config, Tenants)
		_, typed := nearcache.New(client, nearcache.ConfigOf[int, string]{Prefix: Prefix})
		for _, err := range []error{plain, tagged, typed} {
			Mentions(t, err, "Config.TTL", "required", "lifetime", "NoExpiry", "Load")
		}

		config.TTL = time.Hour // the refusals have left the name and the prefix free
		_, err := nearcache.NewTagged(client, config, Tenants)
		Check(t, err)
	})
}

func TestOtherCachesKeepTheDefaultTTL(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]stringConfig{
		"Load":        {Load: Always("v")},
		"LoadMany":    {LoadMany: func(context.Context, []string) (map[string]string, error) { return nil, nil }},
		"LoadPerCall": {LoadPerCall: true},
		"Store":       {Store: storeNothing},
		"Entry":       {Entry: entryOf(0)},
		"DefaultTTL":  {TTL: nearcache.DefaultTTL},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			config.Prefix = Prefix
			cache, err := nearcache.New(Open(t, OptionsFor(server)), config)
			Check(t, err)
			Check(t, cache.Set(t.Context(), "k", "v"))
			if left := Remaining(t, server, Prefix+"k"); left.Round(time.Second) != nearcache.DefaultTTL {
				t.Errorf("the TTL is %v", left)
			}
		})
	}
}

func TestNoExpiryWritesNoTTL(t *testing.T) {
	onBothServers(t, func(t *testing.T, server Redis) {
		ctx, client := t.Context(), Open(t, OptionsFor(server))
		for name, config := range map[string]stringConfig{
			"plain":             {},
			"NoMarkers":         {NoMarkers: true},
			"Version":           {Version: "2"},
			"Store":             {Store: storeNothing},
			"FailSafe":          {FailSafe: nearcache.FailSafe{MaxAge: time.Hour}},
			"Entry of 0":        {Entry: entryOf(0)},
			"Entry of NoExpiry": {Entry: entryOf(nearcache.NoExpiry)},
		} {
			config.Name, config.Prefix, config.TTL = name, Prefix+name+":", nearcache.NoExpiry
			cache := NewCache(t, client, config)
			update := func(key string) error {
				_, err := cache.Update(ctx, key, updateTo("v"))
				return err
			}
			for key, write := range map[string]func(key string) error{
				"Set":     func(key string) error { return cache.Set(ctx, key, "v") },
				"SetMany": func(key string) error { return cache.SetMany(ctx, map[string]string{key: "v", "other": "v"}) },
				"Update":  update,
				"Set over a TTL": func(key string) error {
					return errors.Join(cache.Set(ctx, key, "old", nearcache.TTL(time.Hour)), cache.Set(ctx, key, "v"))
				},
				"second Update": func(key string) error { return errors.Join(cache.Set(ctx, key, "old"), update(key)) },
				"GetFunc": func(key string) error {
					_, err := cache.GetFunc(ctx, key, Always("v"))
					return err
				},
			} {
				Check(t, write(key))
				wantNoTTL(t, server, config.Prefix+key)
				Want(t, cache, key, "v")
			}
		}
	})
}

// The load of another Version replaces the value with its lease, and puts the value back when it fails.
func TestValueThatIsPutBackGetsNoTTL(t *testing.T) {
	onBothServers(t, func(t *testing.T, server Redis) {
		flags := NewCache(t, Open(t, OptionsFor(server)), stringConfig{Version: "1", TTL: nearcache.NoExpiry})
		Check(t, flags.Set(t.Context(), "k", "v"))
		failure := errors.New("the database is down")
		client := Open(t, OptionsFor(server))
		newer := NewCache(t, client, stringConfig{Version: "2", Load: func(context.Context, string) (string, error) {
			return "", failure
		}})
		_, ofGet := newer.Get(t.Context(), "k")
		_, ofUpdate := newer.Update(t.Context(), "k", updateTo("w"))
		if !errors.Is(ofGet, failure) || !errors.Is(ofUpdate, failure) {
			t.Fatalf("the errors are %v and %v", ofGet, ofUpdate)
		}
		Want(t, flags, "k", "v", nearcache.Fresh()) // waits for the end of the lease
		wantNoTTL(t, server, Prefix+"k")
	})
}

func TestItemOfANoExpiryCacheMayHaveItsOwnTTL(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, server := t.Context(), StartMemory(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), stringConfig{
			TTL: nearcache.NoExpiry,
			Entry: func(key, _ string) nearcache.EntryOptions {
				return nearcache.EntryOptions{TTL: map[string]time.Duration{"Entry": time.Hour}[key]}
			},
		})
		Check(t, cache.SetMany(ctx, map[string]string{"Entry": "v", "Touch": "v", "endless": "v"}))
		Check(t, cache.Set(ctx, "option", "v", nearcache.TTL(time.Hour)))
		Check(t, cache.Touch(ctx, "Touch", nearcache.TTL(time.Hour)))
		for _, key := range []string{"Entry", "Touch", "option"} {
			if left := Remaining(t, server, Prefix+key); left.Round(time.Second) != time.Hour {
				t.Errorf("%s: the TTL is %v", key, left)
			}
		}

		err := cache.Touch(ctx, "endless")
		Mentions(t, err, "NoExpiry", "option TTL")
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("the error is not ErrUnsupported: %v", err)
		}
		wantNoTTL(t, server, Prefix+"endless")
	})
}

func TestNoExpiryIsRefused(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, client := t.Context(), Open(t, OptionsFor(StartMemory(t)))
		for conflict, config := range map[string]stringConfig{
			"Load":                 {Load: Always("v")},
			"LoadMany":             {LoadMany: func(context.Context, []string) (map[string]string, error) { return nil, nil }},
			"LoadPerCall":          {LoadPerCall: true},
			"Jitter":               {Jitter: 0.1},
			"RefreshAhead":         {RefreshAhead: 0.1, DetachedRefresh: true},
			"StaleWhileRevalidate": {StaleWhileRevalidate: time.Second, DetachedRefresh: true},
		} {
			config.Prefix, config.TTL = Prefix, nearcache.NoExpiry
			_, err := nearcache.New(client, config)
			Mentions(t, err, "Config.TTL is NoExpiry", conflict)
		}
		_, err := nearcache.NewTagged(client, stringConfig{Prefix: Prefix, TTL: nearcache.NoExpiry}, Tenants)
		Mentions(t, err, "Config.TTL is NoExpiry", "tags")

		cache, endless := NewCache(t, client, stringConfig{TTL: time.Hour}), nearcache.TTL(nearcache.NoExpiry)
		_, ofUpdate := cache.Update(ctx, "k", updateTo("v"), endless)
		ofSetMany := cache.SetMany(ctx, map[string]string{"k": "v"}, endless)
		for _, err := range []error{cache.Set(ctx, "k", "v", endless), ofSetMany, ofUpdate, cache.Touch(ctx, "k", endless)} {
			Mentions(t, err, "option TTL", "set Config.TTL to NoExpiry")
		}
	})
}

func TestFlagWithNoExpiryStaysInAMirror(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, client := t.Context(), Open(t, OptionsFor(StartMemory(t)))
		flags, err := mirror.New(ctx, client, mirror.Config[bool]{Name: "flags", Prefix: Prefix})
		Check(t, err)
		writer := NewCache(t, client, nearcache.Config[bool]{TTL: nearcache.NoExpiry})
		Check(t, writer.Set(ctx, "checkout", true))
		Warm(t, writer, "checkout", true)

		time.Sleep(nearcache.DefaultTTL + time.Minute)
		if InLocal(writer, "checkout") {
			t.Error("L1 has kept the flag beyond the default LocalTTL")
		}
		Want(t, writer, "checkout", true)
		if on, err := flags.Get(ctx, "checkout"); !on {
			t.Errorf("the mirror has %v, %v", on, err)
		}
	})
}

func TestVolatilePolicyEvictsNoFlagWithNoExpiry(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Settings: []string{"maxmemory-policy volatile-lru"}})
	flags := NewCache(t, Open(t, OptionsFor(server)), stringConfig{TTL: nearcache.NoExpiry})
	Check(t, flags.Set(t.Context(), "flag", "on"))
	Check(t, flags.Set(t.Context(), "control", "on", nearcache.TTL(time.Hour)))
	server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	Eventually(t, "Redis evicts the key that has a TTL", func() bool {
		_, isStored := Stored(t, server, Prefix+"control")
		return !isStored
	})
	wantNoTTL(t, server, Prefix+"flag")
}
