package usercode

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

const (
	// maxAdvice limits the advice that one client logs, because a program may create any number of caches.
	maxAdvice = 1000

	// A warning is logged at most once per shortInterval. While it keeps recurring, it is also logged at most twice per
	// longInterval, so that the log of one long outage stays short.
	shortInterval = time.Minute
	longInterval  = 10 * time.Minute

	// quietInterval is the pause after which a warning belongs to a new outage. It exceeds the interval of errs.Repeats.
	quietInterval = 90 * time.Second

	// writeTimeout is how long a log call waits for the handler of slog.Default. That handler may block, for example
	// on a full pipe, and must not hold up a reconnect or Close. Without any wait, a program could exit before the
	// last line of Close is written.
	writeTimeout = 100 * time.Millisecond
)

// subjectAttributes distinguish two pieces of advice that have the same message.
var subjectAttributes = []string{"cache", "mirror", "topic", "prefix", "field", "cause", "context_key"}

// safeAttributes never contain a key, a value or a password. An error is not among them, because it may name a key.
var safeAttributes = []string{
	"server", "broker", "cache", "topic", "prefix", "mode", "reason", "cause", "remedy", "gap",
	"lost", "lost_total", "messages", "until", "round_trip", "max_staleness",
}

// A LoggerOption is the name of an option that replaces the default logger.
type LoggerOption string

// The options of a client and of a bus.
const (
	ClientOption LoggerOption = "nearcache.Options.Logger"
	BusOption    LoggerOption = "broadcast.Options.Logger"
)

// DefaultLogger returns the logger to use if option is not set. It passes two kinds of lines to slog.Default:
//
//   - [Advice], once for each message and subject
//   - other warnings and errors, rate-limited for each message, and with only their safe attributes
func DefaultLogger(option LoggerOption) *slog.Logger {
	hint := slog.String("hint", "set "+string(option)+" for details")
	return slog.New(defaultHandler{history: new(history), hint: hint})
}

type defaultHandler struct {
	history    *history
	hint       slog.Attr
	attributes []slog.Attr // from WithAttrs
}

func (defaultHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn || isAdvice(ctx)
}

func (h defaultHandler) WithAttrs(attributes []slog.Attr) slog.Handler {
	h.attributes = slices.Concat(h.attributes, attributes)
	return h
}

// WithGroup ignores the group, because the library uses none.
func (h defaultHandler) WithGroup(string) slog.Handler { return h }

func (h defaultHandler) Handle(ctx context.Context, record slog.Record) error {
	switch {
	case isAdvice(ctx):
		if h.history.addAdvice(subjectOf(record)) {
			write(ctx, record.Clone(), func() {})
		}
	case h.history.beginWarning(record.Message):
		write(ctx, h.summarize(record), func() { h.history.endWarning(record.Message) })
	}
	return nil
}

// summarize returns a record with only the safe attributes, and with the hint.
func (h defaultHandler) summarize(record slog.Record) slog.Record {
	summary := slog.NewRecord(record.Time, record.Level, record.Message, record.PC)
	for _, attribute := range slices.AppendSeq(slices.Clone(h.attributes), record.Attrs) {
		if slices.Contains(safeAttributes, attribute.Key) {
			summary.AddAttrs(attribute)
		}
	}
	summary.AddAttrs(h.hint)
	return summary
}

func subjectOf(record slog.Record) string {
	parts := []string{record.Message}
	for attribute := range record.Attrs {
		if slices.Contains(subjectAttributes, attribute.Key) {
			parts = append(parts, attribute.String())
		}
	}
	return strings.Join(parts, "\x00")
}

// write passes a record to slog.Default, and calls done when the handler has returned. It waits up to writeTimeout.
func write(ctx context.Context, record slog.Record, done func()) {
	target := Logger(slog.Default()).Handler()
	written := make(chan struct{})
	go func() {
		if target.Enabled(ctx, record.Level) {
			_ = target.Handle(ctx, record) // slog.Logger ignores this error too
		}
		done()
		close(written)
	}()
	select {
	case <-written:
	case <-time.After(writeTimeout):
	}
}

// A history remembers what a default logger has logged.
type history struct {
	mu       sync.Mutex
	advice   map[string]bool     // by subject
	warnings map[string]*warning // by message
}

// A warning is the history of one message.
type warning struct {
	occurred             time.Time // logged or not
	logged, loggedBefore time.Time
	writing              bool // the handler has not returned; a blocked handler holds one goroutine for each message
}

// occur records an occurrence, and reports whether to log it.
func (w *warning) occur(now time.Time) bool {
	recurs := now.Sub(w.occurred) < quietInterval
	w.occurred = now
	loggedRecently := now.Sub(w.logged) < shortInterval
	loggedTwice := now.Sub(w.loggedBefore) < longInterval
	if w.writing || loggedRecently || recurs && loggedTwice {
		return false
	}
	w.logged, w.loggedBefore = now, w.logged
	w.writing = true
	return true
}

// addAdvice records a subject, and reports whether to log it.
func (h *history) addAdvice(subject string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.advice[subject] || len(h.advice) == maxAdvice {
		return false
	}
	lists.Put(&h.advice, subject, true)
	return true
}

// beginWarning reports whether to log a message. If so, the caller must call endWarning after it is written.
func (h *history) beginWarning(message string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.warnings[message] == nil {
		lists.Put(&h.warnings, message, new(warning))
	}
	return h.warnings[message].occur(time.Now())
}

func (h *history) endWarning(message string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.warnings[message].writing = false
}
