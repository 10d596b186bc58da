package nearcache

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// The user's functions may panic, call runtime.Goexit, or return a nil pointer as an error. The adapters in this file make
// them safe for the internal packages. The pipeline itself runs each loader on a goroutine of its own.

func panicked(function string, ending *usercode.Ending) error {
	return &PanicError{Value: ending.Value, Stack: slices.Concat(ending.Stack, []byte(functionLine+function+"\n"))}
}

// describeFailure returns the log attributes of a loader's failure. The value of a panic may hold cached data.
func describeFailure(err error) []slog.Attr {
	if p, ok := errors.AsType[*PanicError](err); ok {
		summary := (&usercode.Ending{Value: p.Value}).Summary()
		return []slog.Attr{slog.String("cause", "panic"), slog.String("error", summary), slog.String("stack", string(p.Stack))}
	}
	cause := "error"
	if errors.Is(err, context.DeadlineExceeded) {
		cause = "timeout"
	}
	return []slog.Attr{slog.String("cause", cause), slog.String("error", err.Error())}
}

// safeError replaces an error whose methods panic: see usercode.Error. A KeyError keeps its key.
func safeError(err error) error {
	if err == nil || err == ErrNotFound { //nolint:errorlint // a shortcut for the usual values
		return err
	}
	return usercode.Error(err, func(err error) error {
		if e, ok := err.(*KeyError); ok && e != nil { //nolint:errorlint // usercode.Error unwraps
			return &KeyError{Key: e.Key, Err: safeError(e.Err)}
		}
		return nil
	})
}

func safeLoad[V any](load readthrough.LoadFunc[V]) readthrough.LoadFunc[V] {
	if load == nil {
		return nil
	}
	return func(ctx context.Context, key string) (V, error) {
		value, err := load(ctx, key)
		return value, unambiguous(safeError(err), 1)
	}
}

// safeLoadMany also splits the loader's error by key.
func safeLoadMany[V any](cache string, load func(context.Context, []string) (map[string]V, error)) readthrough.LoadManyFunc[V] {
	if load == nil {
		return nil
	}
	return func(ctx context.Context, keys []string) (map[string]V, map[string]error, error) {
		values, err := load(ctx, slices.Clone(keys))
		if err == nil {
			return values, nil, nil
		}
		byKey, rest := splitByKey(cache, safeError(err), keys)
		return values, byKey, rest
	}
}

func (c Config[V]) safeStore() func(context.Context, string, V) error {
	if c.Store == nil {
		return nil
	}
	store, timeout := c.Store, c.LoadTimeout
	return func(ctx context.Context, key string, value V) error {
		return callSource(ctx, "Config.Store", timeout, func(ctx context.Context) error { return store(ctx, key, value) })
	}
}

func (c Config[V]) safeRemove() func(context.Context, string) error {
	if c.Remove == nil {
		return nil
	}
	remove, timeout := c.Remove, c.LoadTimeout
	return func(ctx context.Context, key string) error {
		return callSource(ctx, "Config.Remove", timeout, func(ctx context.Context) error { return remove(ctx, key) })
	}
}

func callSource(ctx context.Context, function string, timeout time.Duration, do func(context.Context) error) (err error) {
	ctx, cancel := background.WithTimeout(ctx, timeout)
	defer cancel()
	if ending := usercode.Run(func() { err = safeError(do(ctx)) }); ending != nil {
		return panicked(function, ending)
	}
	return background.MaskCause(ctx, err)
}

func safeEntry[V any](keys keycodec.Space, entry func(string, V) EntryOptions) func(string, V) (expiry.Entry, error) {
	if entry == nil {
		return nil
	}
	return func(key string, value V) (e expiry.Entry, err error) {
		defer func() {
			if r := recover(); r != nil {
				err = panicked("Config.Entry", usercode.Caught(r))
			}
		}()
		return expiry.Entry(entry(keys.User(key), value)), nil
	}
}

func safeConvert[From, To any](name string, convert func(From) (To, error)) func(From) (To, error) {
	return func(from From) (to To, err error) {
		defer func() {
			if r := recover(); r != nil {
				err = fmt.Errorf("nearcache: the codec's %s panicked: %v", name, r)
			}
		}()
		to, err = convert(from)
		return to, safeError(err)
	}
}
