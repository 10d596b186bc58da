package usercode_test

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"runtime"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

func TestRun(t *testing.T) {
	if ending := usercode.Run(func() {}); ending != nil {
		t.Errorf("a function that returns: %v", ending)
	}
	if ending := usercode.Run(runtime.Goexit); ending == nil || ending.Value != nil || !strings.Contains(ending.Error(), "Goexit") {
		t.Errorf("Goexit: %v", ending)
	}
	ending := usercode.Run(func() { panic(fs.ErrExist) })
	if ending == nil || ending.Value != any(fs.ErrExist) || !strings.Contains(string(ending.Stack), "TestRun") {
		t.Errorf("a panic: %v", ending)
	}
	for name, value := range map[string]any{"a panic in Unwrap": (*missing)(nil), "Goexit in String": text(runtime.Goexit), "Goexit in Error": failure(runtime.Goexit)} {
		if ending := usercode.Run(func() { panic(value) }); !strings.Contains(ending.Error(), "whose methods fail") {
			t.Errorf("a panic with a value that has %s: %v", name, ending)
		}
	}
}

func TestCaughtOnTheCallersGoroutine(t *testing.T) {
	call := func(do func()) (ending *usercode.Ending) {
		returned := false
		defer func() {
			if !returned {
				ending = usercode.Caught(recover())
			}
		}()
		do()
		returned = true
		return nil
	}
	if ending := call(func() { panic("no") }); ending == nil || ending.Value != "no" {
		t.Errorf("a panic: %v", ending)
	}
	if ending := call(func() {}); ending != nil {
		t.Errorf("a function that returns: %v", ending)
	}
}

// missing is an error as many have: its nil pointer cannot be unwrapped.
type missing struct{ cause error }

func (m *missing) Error() string { return "missing" }
func (m *missing) Unwrap() error { return m.cause }

type text func()

func (f text) String() string { f(); return "" }

type failure func()

func (f failure) Error() string { f(); return "" }

func TestError(t *testing.T) {
	if err := usercode.Error(nil, nil); err != nil {
		t.Errorf("no error: %v", err)
	}
	whole := &missing{cause: fs.ErrNotExist}
	if err := usercode.Error(whole, nil); !errors.Is(err, whole) {
		t.Errorf("a sound error became %v", err)
	}
	err := usercode.Error((*missing)(nil), nil)
	if err == nil || !strings.Contains(err.Error(), "*usercode_test.missing") || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a nil pointer: %v", err)
	}
	err = usercode.Error(errors.Join((*missing)(nil), fs.ErrExist), nil)
	if !errors.Is(err, fs.ErrExist) || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a nil pointer beside another error: %v", err)
	}
	rebuilt := usercode.Error((*missing)(nil), func(error) error { return fs.ErrClosed })
	if !errors.Is(rebuilt, fs.ErrClosed) {
		t.Errorf("rebuilt: %v", rebuilt)
	}
}

type logs struct {
	slog.Handler
	do func()
}

func (l logs) Enabled(context.Context, slog.Level) bool { l.do(); return true }

func TestLogger(t *testing.T) {
	for name, do := range map[string]func(){"panic": func() { panic("no") }, "Goexit": runtime.Goexit} {
		t.Run(name, func(t *testing.T) {
			// Everything but Enabled panics besides, since there is no handler.
			logger := usercode.Logger(slog.New(logs{do: do}))
			if usercode.Logger(logger) != logger {
				t.Error("a logger is guarded twice")
			}
			logger.With("a", 1).WithGroup("g").Error("heard by nobody")
			if err := logger.Handler().Handle(t.Context(), slog.Record{}); err == nil {
				t.Error("no error from a handler that fails")
			}
		})
	}
}
