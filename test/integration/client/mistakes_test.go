package client_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

// secretKey is part of each mistaken key. No log may contain it.
const secretKey = "ada@example.com"

// openLogged opens a node on a new server. change may be nil.
func openLogged(t *testing.T, change func(*nearcache.Options)) (*nearcache.Client, Redis, *Logs) {
	t.Helper()
	server, logs := StartRedis(t), new(Logs)
	options := OptionsFor(server)
	options.Logger = logs.Logger()
	if change != nil {
		change(&options)
	}
	return Open(t, options), server, logs
}

// wantWarnings fails the test unless each warning has the words of one of want, in this order.
func wantWarnings(t *testing.T, logs *Logs, want ...string) {
	t.Helper()
	lines := slices.DeleteFunc(strings.Split(logs.String(), "\n"), func(line string) bool {
		return !strings.Contains(line, "level="+slog.LevelWarn.String())
	})
	if !slices.EqualFunc(lines, want, strings.Contains) || strings.Contains(logs.String(), secretKey) {
		t.Errorf("want the warnings %q and no key, got:\n%s", want, logs)
	}
}

// newTagged is NewTagged with the config's own prefix.
func newTagged(t *testing.T, client *nearcache.Client, config nearcache.Config[string]) *nearcache.Tagged[string] {
	t.Helper()
	config.Name, config.Prefix = "tagged", cmp.Or(config.Prefix, Prefix)
	tagged, err := nearcache.NewTagged(client, cachetest.WithTTL(config), Tenants)
	Check(t, err)
	return tagged
}

func withoutRedis(t *testing.T) func(*nearcache.Options) {
	bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	return func(options *nearcache.Options) { *options = nearcache.Options{Bus: bus, Logger: options.Logger} }
}

func TestRedisKeyOutsideThePrefixesIsLoggedOnce(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*testing.T) func(*nearcache.Options){
		"Options.Prefixes":     func(*testing.T) func(*nearcache.Options) { return nil },
		"the caches' prefixes": withoutRedis,
	} {
		RunVirtual(t, name, func(t *testing.T) {
			client, _, logs := openLogged(t, change(t))
			NewCache(t, client, nearcache.Config[string]{Prefix: Prefix + "a:", Load: FromSource})
			newTagged(t, client, nearcache.Config[string]{Prefix: Prefix + "b:", Load: FromSource})
			Check(t, client.Forget(t.Context(), Prefix+"a:1", Prefix+"b:7/1"))
			Check(t, client.Invalidate(t.Context(), Prefix+"a:1", Prefix+"b:7/1"))
			Check(t, client.InvalidatePrefix(t.Context(), Prefix[:2]))
			Check(t, client.InvalidatePrefix(t.Context(), Prefix+"b:7/"))
			wantWarnings(t, logs)
			for range 2 {
				Check(t, client.Invalidate(t.Context(), Prefix+"a:1", "other:"+secretKey))
				Check(t, client.Forget(t.Context(), "other:"+secretKey))
				Check(t, client.InvalidatePrefix(t.Context(), secretKey))
			}
			wantWarnings(t, logs, "a key of Client.Invalidate", "a key of Forget", "the prefix of InvalidatePrefix is outside")
		})
	}
}

func TestPatternAsRedisKeyIsLogged(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, logs := openLogged(t, nil)
		Check(t, client.Forget(t.Context(), Prefix+"a*b"))
		wantWarnings(t, logs)
		server.Do(t, "SET", Prefix+"a*", "meant literally")
		Check(t, client.Forget(t.Context(), Prefix+"a*"))
		Check(t, client.Invalidate(t.Context(), Prefix+"*"))
		wantWarnings(t, logs, "a key of Forget is not a pattern", "a key of Client.Invalidate is not a pattern")
		if value, ok := Stored(t, server, Prefix+"a*"); ok {
			t.Errorf("Redis holds %q", value)
		}
	})
}

// The guess is wrong here: the program means another program's key.
func TestRedisKeyOutsideThePrefixesIsStillDeleted(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, server, _ := openLogged(t, nil)
		server.Do(t, "SET", "other:1", "v")
		Check(t, client.Invalidate(t.Context(), "other:1"))
		if value, ok := Stored(t, server, "other:1"); ok {
			t.Errorf("Redis holds %q", value)
		}
	})
}

func TestClientThatKnowsNoPrefixLogsNoKey(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		allKeys := func(options *nearcache.Options) { options.Prefixes = []string{nearcache.AllKeys} }
		for _, change := range []func(*nearcache.Options){allKeys, withoutRedis(t)} {
			client, _, logs := openLogged(t, change)
			Check(t, client.Forget(t.Context(), "42"))
			Check(t, client.InvalidatePrefix(t.Context(), "42"))
			wantWarnings(t, logs)
		}
	})
}

// items are the methods of Cache and Tagged that take keys.
type items interface {
	cachetest.Items[string]
	GetItem(context.Context, string, ...nearcache.ReadOption) (nearcache.Item[string], error)
	GetFunc(context.Context, string, func(context.Context, string) (string, error), ...nearcache.ReadOption) (string, error)
	SetMany(context.Context, map[string]string, ...nearcache.WriteOption) error
	Update(context.Context, string, func(string, bool) (string, error), ...nearcache.WriteOption) (string, error)
	Touch(context.Context, string, ...nearcache.WriteOption) error
	DeleteMany(context.Context, []string) error
}

func TestWrittenKeyWithItsPrefixIsLoggedOnce(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	keep := func(value string, _ bool) (string, error) { return value, nil }
	reads := map[string]func(c items, key string) error{
		"Get":     func(c items, key string) error { return errorOf(c.Get(ctx, key)) },
		"NoStore": func(c items, key string) error { return errorOf(c.Get(ctx, key, nearcache.NoStore)) },
		"GetItem": func(c items, key string) error { return errorOf(c.GetItem(ctx, key)) },
		"GetFunc": func(c items, key string) error { return errorOf(c.GetFunc(ctx, key, FromSource)) },
		"GetMany": func(c items, key string) error { return errorOf(c.GetMany(ctx, []string{"1", key})) },
	}
	calls := map[string]func(c items, key string) error{
		"Set":        func(c items, key string) error { return c.Set(ctx, key, "v") },
		"SetMany":    func(c items, key string) error { return c.SetMany(ctx, map[string]string{key: "v"}) },
		"Update":     func(c items, key string) error { return errorOf(c.Update(ctx, key, keep)) },
		"Touch":      func(c items, key string) error { return c.Touch(ctx, key) },
		"Delete":     func(c items, key string) error { return c.Delete(ctx, key) },
		"DeleteMany": func(c items, key string) error { return c.DeleteMany(ctx, []string{"1", key}) },
		"Invalidate": func(c items, key string) error { return c.Invalidate(ctx, key) },
	}
	for _, kind := range []string{"Cache", "Tagged", "Cache without Redis", "Tagged without Redis"} {
		for name, call := range calls {
			if strings.HasSuffix(kind, "without Redis") && (name == "Update" || name == "Touch") {
				continue // these need Redis
			}
			RunVirtual(t, kind+"/"+name, func(t *testing.T) {
				var change func(*nearcache.Options)
				if strings.HasSuffix(kind, "without Redis") {
					change = withoutRedis(t)
				}
				client, _, logs := openLogged(t, change)
				var cache items
				if config := (nearcache.Config[string]{Load: FromSource}); strings.HasPrefix(kind, "Tagged") {
					cache = newTagged(t, client, config)
				} else {
					cache = NewCache(t, client, config)
				}
				use := func(key string) {
					if err := call(cache, key); !errors.Is(err, nearcache.ErrNotFound) {
						Check(t, err)
					}
				}
				use("x" + Prefix + "1")
				for name, read := range reads { // a visitor may choose these keys
					Check(t, read(cache, Prefix+name))
				}
				wantWarnings(t, logs)
				use(Prefix + secretKey)
				use(Prefix + secretKey + "2")
				wantWarnings(t, logs, "a key begins with the prefix")
			})
		}
	}
}

func TestMirrorReadWithItsPrefixIsNotLogged(t *testing.T) {
	t.Parallel()
	for name, option := range map[string]nearcache.ReadOption{"default": nearcache.Bypass(0), "Fresh": nearcache.Fresh()} {
		RunVirtual(t, name, func(t *testing.T) {
			client, _, logs := openLogged(t, nil)
			flags, err := mirror.New(t.Context(), client, mirror.Config[string]{Name: "flags", Prefix: Prefix})
			Check(t, err)
			for _, key := range []string{"1", Prefix + secretKey, Prefix + secretKey} {
				if _, err := flags.Get(t.Context(), key, option); !errors.Is(err, nearcache.ErrNotFound) {
					t.Fatal(err)
				}
			}
			wantWarnings(t, logs)
		})
	}
}

// The guess would be wrong here: ordinary keys begin with these prefixes by chance.
func TestKeyThatBeginsWithAnIndistinctPrefixIsNotLogged(t *testing.T) {
	t.Parallel()
	for prefix, key := range map[string]string{"u": "ursula", "user": "username", "/": "/index.html", "user_": "user_2abc"} {
		RunVirtual(t, key, func(t *testing.T) {
			client, _, logs := openLogged(t, func(options *nearcache.Options) { options.Prefixes = []string{prefix} })
			cache := NewCache(t, client, nearcache.Config[string]{Prefix: prefix})
			Check(t, cache.Set(t.Context(), key, "v"))
			Want(t, cache, key, "v")
			wantWarnings(t, logs)
		})
	}
}

func TestPatternAsPrefixIsLogged(t *testing.T) {
	t.Parallel()
	uses := map[string]func(t *testing.T, client *nearcache.Client, prefix string){
		"Cache": func(t *testing.T, client *nearcache.Client, prefix string) {
			cache := NewCache(t, client, nearcache.Config[string]{Prefix: prefix})
			Check(t, cache.Set(t.Context(), "1", "v"))
			Want(t, cache, "1", "v") // a program that means the * keeps working
		},
		"Tagged": func(t *testing.T, client *nearcache.Client, prefix string) {
			newTagged(t, client, nearcache.Config[string]{Prefix: prefix})
		},
	}
	for prefix, want := range map[string][]string{
		Prefix + "*": {"is not a pattern"}, Prefix + "*:cart:": {"is not a pattern"}, Prefix + "a*b:": nil,
	} {
		for name, use := range uses {
			RunVirtual(t, name+" "+prefix, func(t *testing.T) {
				client, _, logs := openLogged(t, nil)
				use(t, client, prefix)
				wantWarnings(t, logs, want...)
			})
		}
		RunVirtual(t, "Open "+prefix, func(t *testing.T) {
			_, _, logs := openLogged(t, func(options *nearcache.Options) { options.Prefixes = []string{prefix} })
			wantWarnings(t, logs, want...)
		})
	}
}

func TestPatternThatWouldMatchNothingIsRefused(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, _, logs := openLogged(t, func(options *nearcache.Options) { options.Prefixes = []string{nearcache.AllKeys} })
		for _, prefix := range []string{"revoked:*", "revoked:*:token:", nearcache.AllKeys} {
			_, err := mirror.New(t.Context(), client, mirror.Config[string]{Name: "revoked", Prefix: prefix})
			Mentions(t, err, "without a *")
		}
		Check(t, errorOf(mirror.New(t.Context(), client, mirror.Config[string]{Name: "flags", Prefix: "a*b:"})))

		for _, prefix := range []string{"user:*", "user*", "user:*:" + secretKey, "*:user:"} {
			wantInvalidKey(t, client.InvalidatePrefix(t.Context(), prefix), "remove the *")
		}
		Check(t, client.InvalidatePrefix(t.Context(), "a*b:"))
		wantWarnings(t, logs)

		literal := NewCache(t, client, nearcache.Config[string]{Prefix: "user:*"})
		Check(t, literal.Set(t.Context(), "1", "v"))
		Check(t, client.InvalidatePrefix(t.Context(), "user:*"))
		if _, err := literal.Get(t.Context(), "1"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("a cache whose prefix ends with * keeps its item: %v", err)
		}
	})
}

// A cache without a loader may be meant, so this is no warning. Programs compare its error with ==.
func TestFirstMissWithoutALoaderIsNoted(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]func(*nearcache.Cache[string]) error{
		"forgotten": nil,
		"Set":       func(c *nearcache.Cache[string]) error { return c.Set(context.Background(), "1", "v") },
		"GetFunc": func(c *nearcache.Cache[string]) error {
			return errorOf(c.GetFunc(context.Background(), "1", FromSource))
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			client, _, logs := openLogged(t, nil)
			cache, want := StringCache(t, client, nil), 1
			if before != nil {
				Check(t, before(cache))
				want = 0
			}
			for _, key := range []string{secretKey, "2"} {
				if _, err := cache.Get(t.Context(), key); err != nearcache.ErrNotFound { //nolint:errorlint // see above
					t.Fatal(err)
				}
			}
			if got := strings.Count(logs.String(), "a cache has no loader"); got != want {
				t.Errorf("%d notes, want %d:\n%s", got, want, logs)
			}
			wantWarnings(t, logs)
		})
	}
}

func TestForgetOfAnUnopenedTaggedItemFails(t *testing.T) {
	t.Parallel()
	const item = "7/" + secretKey
	for _, prefix := range []string{Prefix, Prefix + "shop:orders:"} {
		RunVirtual(t, prefix, func(t *testing.T) {
			job, server, logs := openLogged(t, nil)
			config := nearcache.Config[string]{Prefix: prefix}
			service := newTagged(t, Open(t, OptionsFor(server)), config)
			Check(t, service.Set(t.Context(), item, "personal"))
			Check(t, job.Forget(t.Context(), prefix+"7/other", Prefix+"plain:1"))
			wantWarnings(t, logs)

			Mentions(t, job.Forget(t.Context(), prefix+"7/other", prefix+item), "call NewTagged")
			newTagged(t, job, config)
			Check(t, job.Forget(t.Context(), prefix+item))
		})
		RunVirtual(t, prefix+" open", func(t *testing.T) {
			client, _, logs := openLogged(t, nil)
			Check(t, newTagged(t, client, nearcache.Config[string]{Prefix: prefix}).Set(t.Context(), item, "personal"))
			Check(t, client.Forget(t.Context(), prefix+item))
			wantWarnings(t, logs)
		})
	}
}

func TestForgetWorksIfRedisRefusesToLookForTags(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		server.Server.Disable("PTTL")
		Check(t, client.Forget(t.Context(), Prefix+"k"))
		if health := client.Health(); !health.Serving || health.Reason != "" {
			t.Errorf("%+v", health)
		}
	})
}
