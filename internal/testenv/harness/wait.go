package harness

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Patience is how long a test waits for an event that must come. Only a failing test waits that long.
const Patience = testutil.Patience

// Eventually polls a condition that no event announces. In virtual time it returns after the other goroutines have finished the step that
// made the condition true, so their counters and logs are complete.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	testutil.Eventually(t, what, condition)
	if isVirtual(t) {
		time.Sleep(time.Nanosecond) // unlike synctest.Wait, several goroutines may do this at once
	}
}

// Receive waits for a value that must come.
func Receive[T any](t testing.TB, what string, from <-chan T) T {
	t.Helper()
	select {
	case value := <-from:
		return value
	case <-time.After(Patience):
		t.Fatalf("not within %v: %s", Patience, what)
		panic("unreachable")
	}
}

// Bounded returns a context for calls that a defect might block forever.
func Bounded(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	t.Cleanup(cancel)
	return ctx
}

// AwaitPast returns when an instant has passed, such as the end of a TTL on a real server. Use it only for assertions that hold from that
// instant on, however much later they run.
func AwaitPast(instant time.Time) { time.Sleep(time.Until(instant) + time.Nanosecond) }

// IsClosed reports whether a channel that carries no values is closed.
func IsClosed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// A Checkpoint stops the first goroutine that passes it after Arm, until Release. In a callback it stops a read at a known step: Decode
// lies between the reply of Redis and the fill, and Encode between the load and the store.
type Checkpoint struct {
	Armed   atomic.Bool
	Reached chan struct{} // closed when a goroutine has stopped
	Release func()
	resume  chan struct{}
}

// NewCheckpoint returns a checkpoint that is released when the test ends.
func NewCheckpoint(t testing.TB) *Checkpoint {
	c := &Checkpoint{Reached: make(chan struct{}), resume: make(chan struct{})}
	c.Release = sync.OnceFunc(func() { close(c.resume) })
	t.Cleanup(c.Release)
	return c
}

// Arm makes the next call of Pass stop.
func (c *Checkpoint) Arm() { c.Armed.Store(true) }

// Pass blocks until Release if the checkpoint is armed.
func (c *Checkpoint) Pass() {
	if c.Armed.CompareAndSwap(true, false) {
		close(c.Reached)
		<-c.resume
	}
}
