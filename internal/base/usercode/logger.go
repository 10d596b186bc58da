package usercode

import (
	"context"
	"log/slog"
)

// Logger wraps a logger so that a panic or runtime.Goexit in its handler cannot reach the caller. Each call of the
// handler costs a goroutine.
func Logger(logger *slog.Logger) *slog.Logger {
	switch logger.Handler().(type) {
	case handler, defaultHandler:
		return logger
	}
	if logger.Handler() == slog.DiscardHandler {
		return logger
	}
	return slog.New(handler{logger.Handler()})
}

type handler struct{ users slog.Handler }

func (h handler) Enabled(ctx context.Context, level slog.Level) (enabled bool) {
	_ = Run(func() { enabled = h.users.Enabled(ctx, level) })
	return enabled
}

func (h handler) Handle(ctx context.Context, record slog.Record) (err error) {
	if ending := Run(func() { err = h.users.Handle(ctx, record) }); ending != nil {
		return ending
	}
	return err
}

func (h handler) WithAttrs(attributes []slog.Attr) slog.Handler {
	return h.with(func() slog.Handler { return h.users.WithAttrs(attributes) })
}

func (h handler) WithGroup(name string) slog.Handler {
	return h.with(func() slog.Handler { return h.users.WithGroup(name) })
}

func (h handler) with(derive func() slog.Handler) slog.Handler {
	derived := h.users
	_ = Run(func() { derived = derive() })
	return handler{derived}
}
