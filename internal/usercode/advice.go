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

// Advice marks the context of a log line as advice: a problem that only a change of the program or its configuration
// can fix. The DefaultLogger logs only such lines.
func Advice(ctx context.Context) context.Context { return context.WithValue(ctx, adviceKey{}, true) }

// DefaultLogger returns the logger of a client or a bus without Options.Logger. It passes advice to slog.Default, once
// for each cache or topic, and cause.
func DefaultLogger() *slog.Logger { return slog.New(new(adviser)) }

// maxAdvice limits the lines that one client logs, because a program may create any number of caches.
const maxAdvice = 1000

type adviser struct {
	mu    sync.Mutex
	given map[string]bool
}

func (*adviser) Enabled(ctx context.Context, _ slog.Level) bool { return ctx.Value(adviceKey{}) != nil }

// WithAttrs ignores the attributes, because each line of advice carries all that it needs.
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
		if slices.Contains([]string{"cache", "mirror", "topic", "prefix", "field", "cause", "context_key"}, attribute.Key) {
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
