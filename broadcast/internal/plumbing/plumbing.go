// Package plumbing has what every transport needs: retries, goroutine ownership, option defaults, name escaping and learned size limits.
package plumbing

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

// Retry calls attempt until it succeeds, fails with one of the final errors, or ctx ends.
func Retry(ctx context.Context, attempt func() error, final ...error) (reason error) {
	for pause := new(background.Backoff); ; {
		err := attempt()
		if err == nil || slices.ContainsFunc(final, func(target error) bool { return errors.Is(err, target) }) {
			return err
		}
		if reason == nil || ctx.Err() == nil {
			reason = err // an attempt that the deadline cut short does not know what is wrong
		}
		if !pause.Wait(ctx) {
			return Overdue(ctx, reason)
		}
	}
}

// Overdue returns why ctx has ended, and what was wrong until then if trouble is not nil.
func Overdue(ctx context.Context, trouble error) error {
	if trouble == nil {
		return background.Cause(ctx)
	}
	return fmt.Errorf("%w: %w", background.Cause(ctx), trouble)
}

// Within calls do on a goroutine and waits for it. If ctx ends first, the error begins with undone.
func Within(ctx context.Context, undone string, do func()) error {
	done := make(chan struct{})
	go func() {
		defer close(done)
		do()
	}()
	return Await(ctx, undone, done)
}

// Await waits until done is closed. If ctx ends first, the error begins with undone.
func Await(ctx context.Context, undone string, done <-chan struct{}) error {
	if err := background.Wait(ctx, done); err != nil {
		return fmt.Errorf("%s: %w", undone, err)
	}
	return nil
}

// Group owns goroutines. None starts after Close.
type Group struct {
	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup
}

// Go starts a goroutine; false means that the group is closed.
func (g *Group) Go(f func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.running.Go(f)
	}
	return !g.closed
}

// Close refuses further goroutines, and waits for those that run.
func (g *Group) Close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.running.Wait()
}

// Default gives an option that is 0 its default, and refuses one that is too small. The error begins with name.
func Default[N int | int64 | time.Duration](name string, option *N, standard, minimum N) error {
	if *option = cmp.Or(*option, standard); *option < minimum {
		return fmt.Errorf("%s is %v: at least %v is required", name, *option, minimum)
	}
	return nil
}

// Hostname is the name of this machine, or "node" if it is not known.
func Hostname() string {
	host, _ := os.Hostname()
	return cmp.Or(host, "node")
}

// Alphanumeric reports whether b is an ASCII letter or digit.
func Alphanumeric(b byte) bool {
	return 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9'
}

// Escape replaces each byte of name that keep refuses with the escape byte and two upper-case hexadecimal digits.
func Escape(name string, escape byte, keep func(name string, i int) bool) string {
	const digits = "0123456789ABCDEF"
	escaped := make([]byte, 0, 64)
	for i := range len(name) {
		if b := name[i]; keep(name, i) {
			escaped = append(escaped, b)
		} else {
			escaped = append(escaped, escape, digits[b>>4], digits[b&15])
		}
	}
	if len(escaped) == len(name) {
		return name
	}
	return string(escaped)
}

// Shorten cuts an escaped name to limit bytes. A name that is cut ends in separator and a hash of the original.
func Shorten(escaped, original, separator string, limit int) string {
	if len(escaped) <= limit {
		return escaped
	}
	sum := sha256.Sum256([]byte(original))
	suffix := separator + base32.HexEncoding.WithPadding(base32.NoPadding).EncodeToString(sum[:])
	return escaped[:limit-len(suffix)] + suffix
}

// SizeLimit is a frame size that was learned from a refusal. It expires, because an operator may raise the broker's limit.
type SizeLimit struct{ learned atomic.Pointer[learnedSize] }

type learnedSize struct {
	bytes int
	until time.Time
}

// Learn sets the limit for a while.
func (l *SizeLimit) Learn(bytes int, ttl time.Duration) {
	l.learned.Store(&learnedSize{bytes, time.Now().Add(ttl)})
}

// Bytes returns the size of the largest frame, or 0 if it is not known.
func (l *SizeLimit) Bytes() int {
	if learned := l.learned.Load(); learned != nil && time.Now().Before(learned.until) {
		return learned.bytes
	}
	return 0
}
