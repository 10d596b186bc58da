package usercode

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
)

type adviceKey struct{}

// Advice returns the context for a log line about something that only a change of the program or its set-up can cure.
// Only such lines pass the DefaultLogger.
func Advice(ctx context.Context) context.Context { return context.WithValue(ctx, adviceKey{}, true) }

// DefaultLogger returns the logger of a client without Options.Logger. It passes advice to slog.Default, once for each
// cache and cause.
func DefaultLogger() *slog.Logger { return slog.New(new(adviser)) }

// maxAdvice bounds the lines of one client, because a program may make caches without end.
const maxAdvice = 1000

type adviser struct {
	mu    sync.Mutex
	given map[string]bool
}

func (*adviser) Enabled(ctx context.Context, _ slog.Level) bool { return ctx.Value(adviceKey{}) != nil }

// Advice carries its own attributes.
func (a *adviser) WithAttrs([]slog.Attr) slog.Handler { return a }
func (a *adviser) WithGroup(string) slog.Handler      { return a }

func (a *adviser) Handle(ctx context.Context, record slog.Record) error {
	if !a.isNew(record) {
		return nil
	}
	if target := Logger(slog.Default()).Handler(); target.Enabled(ctx, record.Level) {
		return target.Handle(ctx, record)
	}
	return nil
}

func (a *adviser) isNew(record slog.Record) bool {
	subject := []string{record.Message}
	for attribute := range record.Attrs {
		if slices.Contains([]string{"cache", "mirror", "prefix", "field", "cause", "context_key"}, attribute.Key) {
			subject = append(subject, attribute.String())
		}
	}
	name := strings.Join(subject, "\x00")
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.given[name] || len(a.given) == maxAdvice {
		return false
	}
	lists.Put(&a.given, name, true)
	return true
}
