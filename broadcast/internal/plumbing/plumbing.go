// Package plumbing has helpers that every transport needs: retries, goroutine ownership, option defaults, name escaping
// and learned size limits.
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

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// Retry calls attempt until it succeeds, fails with one of the final errors, or ctx ends.
func Retry(ctx context.Context, attempt func() error, final ...error) (reason error) {
	for pause := new(background.Backoff); ; {
		err := attempt()
		if err == nil || slices.ContainsFunc(final, func(target error) bool { return errors.Is(err, target) }) {
			return err
		}
		if reason == nil || ctx.Err() == nil {
			reason = err // keep the earlier error if the end of ctx interrupted this attempt
		}
		if !pause.Wait(ctx) {
			return Overdue(ctx, reason)
		}
	}
}

// Overdue returns the error for a wait that ctx has ended. It wraps the context's cause and, if not nil, trouble: the
// last failure during the wait.
func Overdue(ctx context.Context, trouble error) error {
	if trouble == nil {
		return background.Cause(ctx)
	}
	return fmt.Errorf("%w: %w", background.Cause(ctx), trouble)
}

// Within runs do on a new goroutine, and waits until do returns or ctx ends. If ctx ends first, do keeps running, and
// the error's text begins with undone.
func Within(ctx context.Context, undone string, do func()) error {
	done := make(chan struct{})
	go func() {
		defer close(done)
		do()
	}()
	return Await(ctx, undone, done)
}

// Await waits until done is closed. If ctx ends first, it returns an error whose text begins with undone.
func Await(ctx context.Context, undone string, done <-chan struct{}) error {
	if err := background.Wait(ctx, done); err != nil {
		return fmt.Errorf("%s: %w", undone, err)
	}
	return nil
}

// A Group is a sync.WaitGroup that refuses to start goroutines after Close.
type Group struct {
	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup
}

// Go runs f on a new goroutine. If the group is closed, it does not run f and reports false.
func (g *Group) Go(f func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.running.Go(f)
	}
	return !g.closed
}

// Close makes the group refuse new goroutines, and waits for the running goroutines.
func (g *Group) Close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.running.Wait()
}

// Default sets *option to standard if it is 0. If the value is below minimum, it returns an error that begins with
// name.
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

// Escape makes a name safe for a broker. It replaces each byte for which keep returns false with the escape byte and
// two upper-case hexadecimal digits.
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

// Shorten truncates an escaped name to limit bytes. A truncated name ends in separator and a hash of the original name,
// so that different names stay different.
func Shorten(escaped, original, separator string, limit int) string {
	if len(escaped) <= limit {
		return escaped
	}
	sum := sha256.Sum256([]byte(original))
	suffix := separator + base32.HexEncoding.WithPadding(base32.NoPadding).EncodeToString(sum[:])
	return escaped[:limit-len(suffix)] + suffix
}

// A SizeLimit is a maximum frame size that a transport has learned when the broker refused a frame. It expires, because
// an operator may raise the broker's limit.
type SizeLimit struct{ learned atomic.Pointer[learnedSize] }

type learnedSize struct {
	bytes int
	until time.Time
}

// Learn sets the limit to bytes, until ttl has passed.
func (l *SizeLimit) Learn(bytes int, ttl time.Duration) {
	l.learned.Store(&learnedSize{bytes, time.Now().Add(ttl)})
}

// Bytes returns the limit that Learn has set, or 0 if there is none or it has expired.
func (l *SizeLimit) Bytes() int {
	if learned := l.learned.Load(); learned != nil && time.Now().Before(learned.until) {
		return learned.bytes
	}
	return 0
}
