package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func omits(t *testing.T, err error, words ...string) {
	t.Helper()
	for _, word := range words {
		if err == nil || strings.Contains(err.Error(), word) {
			t.Errorf("want an error without %q, got %v", word, err)
		}
	}
}

func TestTimeoutOfACallbackNamesItsOption(t *testing.T) {
	t.Parallel()
	errDriver := errors.New("canceling statement due to user request")
	for name, want := range map[string]error{"the context's error": context.DeadlineExceeded, "its own error": errDriver} {
		RunVirtual(t, name, func(t *testing.T) {
			client, _, _ := openLogged(t, nil)
			wait := func(ctx context.Context, _ string) error { <-ctx.Done(); return want }
			load := func(ctx context.Context, key string) (string, error) { return "", wait(ctx, key) }
			config := func(name string) nearcache.Config[string] {
				return nearcache.Config[string]{Name: name, Prefix: Prefix + name + ":", LoadTimeout: time.Second, Load: load}
			}
			through, batches := config("through"), config("batches")
			through.Store, through.Remove = func(ctx context.Context, key, _ string) error { return wait(ctx, key) }, wait
			batches.LoadMany = func(ctx context.Context, _ []string) (map[string]string, error) { return nil, wait(ctx, "") }
			cache, ctx := NewCache(t, client, through), t.Context()
			sums, err := derived.New(client, derived.Config[string, string]{Name: "sums", Timeout: time.Second, Compute: load})
			Check(t, err)
			for _, c := range []struct {
				err           error
				cache, option string
			}{
				{errorOf(cache.Get(ctx, "1")), "through", "LoadTimeout"},
				{errorOf(cache.GetFunc(ctx, "2", load)), "through", "LoadTimeout"},
				{cache.Set(ctx, "3", "v"), "through", "LoadTimeout"},
				{cache.Delete(ctx, "4"), "through", "LoadTimeout"},
				{errorOf(NewCache(t, client, batches).GetMany(ctx, []string{"1", "2"})), "batches", "LoadTimeout"},
				{errorOf(newTagged(t, client, config("tagged")).Get(ctx, "7/1")), "tagged", "LoadTimeout"},
				{errorOf(sums.Get(ctx, "1")), "sums", "Timeout"},
			} {
				Mentions(t, c.err, fmt.Sprintf("cache %q", c.cache), "Config."+c.option+" (1s)")
				if !errors.Is(c.err, want) || errors.Is(c.err, context.DeadlineExceeded) != errors.Is(want, context.DeadlineExceeded) {
					t.Errorf("%v must match what %v matches", c.err, want)
				}
			}
		})
	}
}

func TestOtherTimeoutsAreNotBlamedOnLoadTimeout(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, _, _ := openLogged(t, nil)
		cache := NewCache(t, client, nearcache.Config[string]{
			LoadTimeout: time.Minute,
			Load: func(ctx context.Context, key string) (string, error) {
				if key == "own timeout" {
					return "", context.DeadlineExceeded
				}
				time.Sleep(time.Minute - time.Millisecond) // an absence after the timeout would be a failure
				return "", nearcache.ErrNotFound
			},
			Remove: func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() },
		})
		for key, want := range map[string]error{"own timeout": context.DeadlineExceeded, "absent": nearcache.ErrNotFound} {
			if _, err := cache.Get(t.Context(), key); err != want { //nolint:errorlint // it must not be wrapped
				t.Errorf("%s: got %v", key, err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		omits(t, cache.Delete(ctx, "1"), "LoadTimeout")
	})
}

func TestClearAndSetInAnOutageMatchErrUnavailable(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(Redis) error{
		"down":   func(server Redis) error { server.Kill(); return nil },
		"frozen": Redis.Pause,
	} {
		RunVirtual(t, name, func(t *testing.T) {
			client, server, _ := openLogged(t, nil)
			config := func(name string, load func(context.Context, string) (string, error)) nearcache.Config[string] {
				return nearcache.Config[string]{Name: name, Prefix: Prefix + name + ":", Load: load}
			}
			failSafe, through := config("failsafe", FromSource), config("through", FromSource)
			failSafe.FailSafe.MaxAge = time.Hour
			through.Store = func(context.Context, string, string) error { return nil }
			loads, alone := NewCache(t, client, config("loads", FromSource)), NewCache(t, client, config("alone", nil))
			remembers, stores := NewCache(t, client, failSafe), NewCache(t, client, through)
			tagged := newTagged(t, client, config("tagged", FromSource))
			Check(t, fail(server))

			ctx, all := t.Context(), nearcache.BulkOptions{}
			for _, c := range []struct {
				call    string
				err     error
				pending bool
				words   string
			}{
				{"Clear", errorOf(loads.Clear(ctx, all)), false, "call it again"},
				{"Clear with FailSafe", errorOf(remembers.Clear(ctx, all)), false, "call it again"},
				{"Set without a loader", alone.Set(ctx, "1", "v"), false, "may not be stored"},
				{"SetMany", alone.SetMany(ctx, map[string]string{"1": "v"}), false, "may not be stored"},
				{"Touch", alone.Touch(ctx, "1"), false, "unavailable"},
				{"Set with Store", stores.Set(ctx, "1", "v"), false, "unavailable"},
				{"Set with a loader", loads.Set(ctx, "1", "v"), true, "may not be stored"},
				{"Tagged.Set", tagged.Set(ctx, "7/1", "v"), true, "unavailable"},
				{"Tagged.Clear", errorOf(tagged.Clear(ctx, all)), true, "call it again"},
				{"Forget with tags", client.Forget(ctx, Prefix+"tagged:7/1"), true, "call it again"},
			} {
				matches := errors.Is(c.err, nearcache.ErrUnavailable) && errors.Is(c.err, nearcache.ErrPending) == c.pending
				if !matches || !strings.Contains(c.err.Error(), c.words) {
					t.Errorf("%s: want ErrUnavailable with %q, and pending %v: got %v", c.call, c.words, c.pending, c.err)
				}
			}
			restore(t, name, server)
		})
	}
}

func restore(t *testing.T, outage string, server Redis) {
	t.Helper()
	if outage == "frozen" {
		Check(t, server.Resume())
	} else {
		Check(t, server.Restart(t.Context()))
	}
}

func TestClearThatItsCallerEndsIsNoOutage(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, _, _ := openLogged(t, nil)
		cache := StringCache(t, client, nil)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := cache.Clear(ended, nearcache.BulkOptions{}); !errors.Is(err, context.Canceled) || errors.Is(err, nearcache.ErrUnavailable) {
			t.Errorf("got %v", err)
		}
	})
}

func TestCloseWithoutADeadlineSaysWhyItWaits(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		deadline, outage time.Duration
		want             int
	}{
		"down":                         {outage: time.Minute, want: 1},
		"frozen":                       {outage: time.Minute, want: 1},
		"with a deadline":              {deadline: time.Hour, outage: time.Minute},
		"Redis is back before the end": {},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			client, server, logs := openLogged(t, nil)
			cache := StringCache(t, client, FromSource)
			if name == "frozen" {
				Check(t, server.Pause())
			} else {
				server.Kill()
			}
			if err := cache.Delete(t.Context(), secretKey); !errors.Is(err, nearcache.ErrPending) {
				t.Fatal(err)
			}
			ctx := t.Context()
			if c.deadline > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, c.deadline)
				defer cancel()
			}
			if c.outage == 0 {
				restore(t, name, server)
			} else {
				time.AfterFunc(c.outage, func() { restore(t, name, server) })
			}
			Check(t, client.Close(ctx))
			if text := logs.String(); strings.Count(text, "Close is waiting") != c.want || strings.Contains(text, secretKey) {
				t.Errorf("want %d lines about Close, and no key:\n%s", c.want, text)
			}
		})
	}
}

func TestCloseAfterItsDeadlineSaysThatOnce(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(Redis) error{
		"down":   func(server Redis) error { server.Kill(); return nil },
		"frozen": Redis.Pause,
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartRedis(t)
			client, err := nearcache.Open(t.Context(), OptionsFor(server))
			Check(t, err)
			cache := StringCache(t, client, FromSource)
			Check(t, fail(server))
			_ = cache.Delete(t.Context(), "1") // Close reports it
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			err = client.Close(ctx)
			Mentions(t, err, "1 invalidation is still pending")
			if !errors.Is(err, context.DeadlineExceeded) || strings.Count(err.Error(), "deadline exceeded") != 1 {
				t.Errorf("got %v", err)
			}
			restore(t, name, server)
		})
	}
}

func TestLimitsAreWrittenAsPeopleDo(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openLogged(t, nil)
		_, err := nearcache.New(client, nearcache.Config[string]{Name: "users", Prefix: Prefix, TTL: 60})
		Mentions(t, err, "from 1ms to 10 years", "60 * time.Second")
		Mentions(t, StringCache(t, client, nil).Set(t.Context(), "1", "v", nearcache.TTL(60)), "from 1ms to 10 years")
		options := OptionsFor(server)
		options.MaxBytes = 256
		Mentions(t, errorOf(nearcache.Open(t.Context(), options)), "from 1 MiB to 1 TiB")
		options = OptionsFor(server)
		options.MaxStaleness = time.Hour
		err = errorOf(nearcache.Open(t.Context(), options))
		Mentions(t, err, "from 5ms to 10m")
		omits(t, err, "time.Second")
	})
}

func TestErrorsOfOpenAreShortAndNameTheRemedy(t *testing.T) {
	t.Parallel()
	open := func(url string) error {
		options, err := nearcache.ParseURL(url)
		Check(t, err)
		options.Prefixes, options.RemoteTimeout = []string{Prefix}, Slow
		return errorOf(nearcache.Open(Bounded(t), options))
	}
	nowhere := Nowhere(t)
	err := open("redis://" + nowhere)
	if Mentions(t, err, "connection refused", "StartWithoutRedis"); strings.Count(err.Error(), nowhere) != 1 {
		t.Errorf("want the address once: %v", err)
	}

	server := redistest.Start(t, redistest.Config{Password: "secret"})
	err = open("redis://" + server.Addr())
	Mentions(t, err, "requires a password", "Options.Redis", "redis://:PASSWORD@HOST")
	omits(t, err, "HELLO must", "StartWithoutRedis")
	Mentions(t, open("redis://:secret@"+server.Addr()+"?protocol=2"), "protocol=2")

	server.Do(t, "ACL", "SETUSER", "untracked", "on", ">secret", "~*", "+@all", "-client|tracking")
	err = open("redis://untracked:secret@" + server.Addr())
	Mentions(t, err, "+client|tracking")
	omits(t, err, "miniredis", "drop-in", "proxy")
}

func TestReadOnlyUserGetsNoWarningAtOpen(t *testing.T) {
	t.Parallel()
	server, logs := redistest.Start(t, redistest.Config{}), new(Logs)
	server.Do(t, "ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@all", "-@write")
	options := OptionsFor(server)
	options.Redis.Username, options.Redis.Password, options.Logger = "reader", "secret", logs.Logger()
	Open(t, options)
	if !strings.Contains(logs.String(), `level=INFO msg="nearcache: tracking is not verified`) {
		t.Errorf("got:\n%s", logs)
	}
}

func TestCodecWarnsOnlyOfWhatNeedsAction(t *testing.T) {
	type record struct {
		Created  time.Time
		Password string   `json:"-" db:"-"`
		Roles    []string `json:",omitempty"`
		Name     string
	}
	Virtual(t, func(t *testing.T) {
		client, _, logs := openLogged(t, nil)
		cache := NewCache(t, client, nearcache.Config[record]{Load: func(_ context.Context, key string) (record, error) {
			created := time.Now().In(time.FixedZone("CET", 3600))
			return record{Created: created, Password: "pw", Roles: []string{}, Name: key}, nil
		}})
		Get(t, cache, "1")
		wantWarnings(t, logs)
	})
}
