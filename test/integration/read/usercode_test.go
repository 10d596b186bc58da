package read_test

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A trap is code of a user's that misbehaves while it is set.
type trap struct {
	set atomic.Bool
	how func() error
}

// here is what each function of the user's in these tests calls first.
func (t *trap) here() error {
	if !t.set.Load() {
		return nil
	}
	return t.how()
}

// nilError is a type of errors as many programs have one: its nil pointer is no error, and cannot be unwrapped.
type nilError struct{ cause error }

func (e *nilError) Error() string { return "of the program" }

func (e *nilError) Unwrap() error { return e.cause }

var misbehaviours = map[string]func() error{
	"panic":                   func() error { panic("of the program") },
	"panic with a nil error":  func() error { panic((*nilError)(nil)) },
	"Goexit":                  func() error { runtime.Goexit(); return nil },
	"a nil pointer as error":  func() error { return (*nilError)(nil) },
	"a nil KeyError as error": func() error { return errors.Join((*nearcache.KeyError)(nil), errors.New("another")) },
}

// callbacks are all functions and interfaces that a user can give to a client or a cache. Each installs one that springs the trap.
var callbacks = map[string]func(o *nearcache.Options, c *nearcache.Config[string], t *trap){
	"Config.Load": func(_ *nearcache.Options, c *nearcache.Config[string], t *trap) {
		c.Load = func(context.Context, string) (string, error) { return "v", t.here() }
	},
	"Config.LoadMany": func(_ *nearcache.Options, c *nearcache.Config[string], t *trap) {
		c.LoadMany = func(_ context.Context, keys []string) (map[string]string, error) {
			items := make(map[string]string)
			for _, key := range keys {
				items[key] = "v"
			}
			return items, t.here()
		}
	},
	"Config.Entry": func(_ *nearcache.Options, c *nearcache.Config[string], t *trap) {
		c.Entry = func(string, string) nearcache.EntryOptions { _ = t.here(); return nearcache.EntryOptions{} }
	},
	"Config.Store": func(_ *nearcache.Options, c *nearcache.Config[string], t *trap) {
		c.Store = func(context.Context, string, string) error { return t.here() }
	},
	"Config.Remove": func(_ *nearcache.Options, c *nearcache.Config[string], t *trap) {
		c.Remove = func(context.Context, string) error { return t.here() }
	},
	"Config.Clone": func(_ *nearcache.Options, c *nearcache.Config[string], t *trap) {
		c.Clone = func(value string) string { _ = t.here(); return value }
	},
	"Config.Codec.Encode": func(_ *nearcache.Options, c *nearcache.Config[string], t *trap) {
		c.Codec.Encode = func(value string) ([]byte, error) { return []byte(value), t.here() }
	},
	"Config.Codec.Decode": func(_ *nearcache.Options, c *nearcache.Config[string], t *trap) {
		c.Codec.Decode = func(data []byte) (string, error) { return string(data), t.here() }
	},
	"Options.Redis.ReadNodeSelector": func(o *nearcache.Options, _ *nearcache.Config[string], t *trap) {
		o.Redis.ReadNodeSelector = func(uint16, []rueidis.NodeInfo) int { _ = t.here(); return 0 }
	},
	"Options.Logger": func(o *nearcache.Options, _ *nearcache.Config[string], t *trap) {
		o.Logger = slog.New(trappedHandler{slog.DiscardHandler, t})
	},
}

type trappedHandler struct {
	slog.Handler
	trap *trap
}

func (h trappedHandler) Enabled(context.Context, slog.Level) bool { _ = h.trap.here(); return true }

func (h trappedHandler) Handle(context.Context, slog.Record) error { return h.trap.here() }

// notCalled are the functions and interfaces that need no trap, and why.
var notCalled = map[string]string{
	"Options.TracerProvider": "the instruments of OpenTelemetry, which say of themselves that they never panic",
	"Options.MeterProvider":  "the same",
	"Options.Propagator":     "the same",
	"Config.NotFound":        "a value to compare with; New refuses one whose methods panic",
}

// TestEveryCallbackHasATrap fails when a function or an interface joins the options and is not in the list of what may misbehave.
func TestEveryCallbackHasATrap(t *testing.T) {
	var found []string
	var walk func(path string, of reflect.Type)
	walk = func(path string, of reflect.Type) {
		for field := range of.Fields() {
			name := path + "." + field.Name
			switch {
			case !field.IsExported():
			case field.Type.Kind() == reflect.Func, field.Type.Kind() == reflect.Interface, field.Type == reflect.TypeFor[*slog.Logger]():
				found = append(found, name)
			case field.Type.Kind() == reflect.Struct && strings.HasPrefix(field.Type.PkgPath(), "github.com/go-nearcache/"):
				walk(name, field.Type)
			}
		}
	}
	walk("Options", reflect.TypeFor[nearcache.Options]())
	walk("Config", reflect.TypeFor[nearcache.Config[string]]())
	for _, name := range found {
		if callbacks[name] == nil && notCalled[name] == "" {
			t.Errorf("%s is the user's code: add it to callbacks, so that it is tried with each misbehaviour", name)
		}
	}
	for name := range callbacks {
		if !slices.Contains(found, name) && !strings.HasPrefix(name, "Options.Redis.") {
			t.Errorf("%s is gone: take it out", name)
		}
	}
}

// TestCallbacksThatMisbehave has each function of the user's panic, end its goroutine, and return a nil pointer as an error, in whatever calls it, and in the
// background. The process goes on, each call ends, and once the function behaves every key can be read and written as if nothing had been.
func TestCallbacksThatMisbehave(t *testing.T) {
	t.Parallel()
	for name, install := range callbacks {
		for how, misbehave := range misbehaviours {
			RunVirtual(t, name+"/"+how, func(t *testing.T) {
				survives(t, OptionsFor(StartRedis(t)), install, misbehave)
			})
		}
	}
}

// redisFunctions are those of rueidis.ClientOption that are called for each new connection.
var redisFunctions = map[string]func(o *rueidis.ClientOption, t *trap){
	"AuthCredentialsFn": func(o *rueidis.ClientOption, t *trap) {
		o.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
			return rueidis.AuthCredentials{}, t.here()
		}
	},
	"DialFn": func(o *rueidis.ClientOption, t *trap) {
		o.DialFn = func(address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
			if err := t.here(); err != nil {
				return nil, err
			}
			return dialer.Dial("tcp", address)
		}
	},
	"DialCtxFn": func(o *rueidis.ClientOption, t *trap) {
		o.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
			if err := t.here(); err != nil {
				return nil, err
			}
			return dialer.DialContext(ctx, "tcp", address)
		}
	},
}

// TestConnectingMisbehaves has the functions that connect misbehave while a client has lost its connections. It connects again once they behave.
func TestConnectingMisbehaves(t *testing.T) {
	t.Parallel()
	for name, install := range redisFunctions {
		for how, misbehave := range misbehaviours {
			t.Run(name+"/"+how, func(t *testing.T) {
				t.Parallel()
				server := redistest.Start(t, redistest.Config{})
				met := make(chan struct{}, 1000)
				sprung := &trap{how: func() error { met <- struct{}{}; return misbehave() }}
				options := OptionsFor(server)
				install(&options.Redis, sprung)
				client := Open(t, options)
				cache, err := nearcache.New(client, nearcache.Config[string]{Name: "test", Prefix: Prefix, TTL: nearcache.DefaultTTL, Codec: nearcache.String()})
				Check(t, err)
				Check(t, cache.Set(t.Context(), "a", "v"))
				sprung.set.Store(true)
				server.Do(t, "CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
				_, _ = cache.Get(t.Context(), "a", nearcache.Fresh()) // which needs a connection
				<-met
				<-met // by the link, or by the data
				sprung.set.Store(false)
				AwaitReady(t, client)
				Eventually(t, "Redis is read again", func() bool { // a dial that began before may still fail, and pause the reads
					value, err := cache.Get(t.Context(), "a", nearcache.Fresh(), nearcache.BypassL1)
					if errors.Is(err, nearcache.ErrUnavailable) {
						return false
					}
					if value != "v" || err != nil {
						t.Errorf("afterwards: %q, %v", value, err)
					}
					return true
				})
			})
		}
	}
}

func survives(t *testing.T, options nearcache.Options, install func(*nearcache.Options, *nearcache.Config[string], *trap), misbehave func() error) {
	sprung := &trap{how: misbehave}
	config := nearcache.Config[string]{
		Name: "test", Prefix: Prefix, Codec: nearcache.String(), TTL: time.Minute, DetachedRefresh: true, RefreshAhead: 0.999, RefreshInvalidated: 1000, LoadTimeout: time.Second,
		Load:   func(context.Context, string) (string, error) { return "v", nil },
		Shadow: nearcache.Shadow{SampleRate: 1, MaxPerSecond: 1000},
	}
	options.Verify = nearcache.Verify{SampleRate: 1, MaxPerSecond: 1000}
	install(&options, &config, sprung)
	client, err := nearcache.Open(t.Context(), options)
	Check(t, err)
	cache, err := nearcache.New(client, config)
	Check(t, err)
	keys := []string{"a", "b", "c"}
	_, err = cache.GetMany(t.Context(), keys[:2]) // some in L1, and some nowhere
	Check(t, err)

	calls := map[string]func(ctx context.Context){
		"Get":         func(ctx context.Context) { _, _ = cache.Get(ctx, "a"); _, _ = cache.Get(ctx, "d") },
		"Get Fresh":   func(ctx context.Context) { _, _ = cache.Get(ctx, "b", nearcache.Fresh()) },
		"BypassL1":    func(ctx context.Context) { _, _ = cache.Get(ctx, "b", nearcache.BypassL1) },
		"BypassRedis": func(ctx context.Context) { _, _ = cache.Get(ctx, "e", nearcache.BypassRedis) },
		"GetMany":     func(ctx context.Context) { _, _ = cache.GetMany(ctx, []string{"f", "a", "b", "c", "g"}) },
		"Set":         func(ctx context.Context) { _ = cache.Set(ctx, "a", "v") },
		"SetMany":     func(ctx context.Context) { _ = cache.SetMany(ctx, map[string]string{"a": "v", "h": "v"}) },
		"Delete":      func(ctx context.Context) { _ = cache.Delete(ctx, "b") },
		"DeleteMany":  func(ctx context.Context) { _ = cache.DeleteMany(ctx, []string{"b", "c"}) },
		"Update": func(ctx context.Context) {
			_, _ = cache.Update(ctx, "c", func(string, bool) (string, error) { return "v", nil })
		},
		"Warm":    func(ctx context.Context) { _ = cache.Warm(ctx, slices.Values(keys), nearcache.BulkOptions{}) },
		"Explain": func(ctx context.Context) { _ = cache.Explain(ctx, "a") },
	}
	sprung.set.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	var calling sync.WaitGroup
	for range 3 {
		for _, call := range calls {
			calling.Go(func() { // a request, whose server recovers
				defer func() { _ = recover() }()
				call(ctx)
			})
		}
	}
	calling.Wait()
	if ctx.Err() != nil {
		t.Error("a call did not end")
	}
	sprung.set.Store(false)

	again, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	for _, key := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
		if value, err := cache.Get(again, key); err != nil || value != "v" {
			t.Errorf("the next reader of %q: %q, %v", key, value, err)
		}
		if err := cache.Set(again, key, "v"); err != nil {
			t.Errorf("the next writer of %q: %v", key, err)
		}
	}
	closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := client.Close(closing); err != nil {
		t.Errorf("Close: %v", err)
	}
}
