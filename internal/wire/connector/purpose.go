package connector

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

// A purpose says what a call of rueidis is for, and so what happens if rueidis dials during that call. It travels as
// a value of the call's context, which rueidis passes to ClientOption.DialCtxFn.
//
// A purpose decides only which goroutine waits for a dial, and whether the pool counts the connection. It does not
// affect which server a connection reaches. A dial without a purpose works as it does in rueidis alone.
type purpose uint8

const (
	unstated     purpose = iota // the call takes no context, or rueidis dials for itself
	useShared                   // send on a shared connection that exists; a dial is refused
	useExclusive                // send on an exclusive connection that exists; a dial is refused
	openShared                  // dial a shared connection, which is completed even if the caller leaves
	growPool                    // dial an exclusive connection that the pool counts
	openUnpooled                // dial a connection that the pool does not count, such as that of a stream
)

func (p purpose) refusesDial() bool { return p == useShared || p == useExclusive }

func (p purpose) isShared() bool { return p == useShared || p == openShared }

type purposeKey struct{}

func purposeOf(ctx context.Context) purpose {
	p, _ := ctx.Value(purposeKey{}).(purpose)
	return p
}

// A callContext is the context of one call of rueidis. It changes three things:
//
//   - Value tells the dial function whether the call may dial: see purpose.
//   - Deadline and Done keep one caller's timeout from closing a shared connection, or from ending its handshake.
//   - Err notes that rueidis is about to queue the commands: see detachedCall.wait.
//
// So the library must not call Err on it, and only the dial function may ask it for its purpose.
type callContext struct {
	context.Context
	purpose purpose
	call    *Outlasting // nil for any other call

	// sending is true from rueidis's call of Err until the call's next dial or attempt. Only then can the commands enter
	// a connection's queue.
	sending atomic.Bool

	// never is a channel that is never closed: see Done. It comes from the connector, because waiting on a
	// package-level channel would stop the fake clock of testing/synctest.
	never <-chan struct{}
}

// withPurpose returns the context for one call of rueidis.
func (c *Connector) withPurpose(ctx context.Context, p purpose) *callContext {
	return &callContext{Context: ctx, purpose: p, call: outlastingOf(ctx), never: c.never}
}

// Value returns the purpose to the dial function. A call that dials is not sending, even if it has sent its commands
// before, and was redirected.
func (c *callContext) Value(key any) any {
	if _, ok := key.(purposeKey); !ok {
		return c.Context.Value(key)
	}
	c.sending.Store(false)
	return c.purpose
}

// Err is what rueidis calls once it has a connection, before it queues the commands. Err sets sending before it checks
// the caller's context. So if a caller has left while sending was false, rueidis sends nothing more.
func (c *callContext) Err() error {
	c.sending.Store(true)
	return c.callersErr()
}

// callersErr is not nil once the call must send nothing more.
func (c *callContext) callersErr() error {
	if c.call != nil {
		return cmp.Or(c.Context.Err(), c.call.caller.Err())
	}
	return c.Context.Err()
}

// Deadline hides the caller's deadline from rueidis on a shared connection. With a deadline, rueidis runs a lone
// command synchronously and closes the connection on timeout, which would fail other callers' commands.
func (c *callContext) Deadline() (deadline time.Time, ok bool) {
	if c.purpose.isShared() {
		return time.Time{}, false
	}
	return c.Context.Deadline()
}

// Done hides the caller's cancellation from the handshake of a shared connection, so that the connection is completed.
func (c *callContext) Done() <-chan struct{} {
	mayBeHandshake := c.purpose == openShared && !c.sending.Load()
	if mayBeHandshake {
		return c.never
	}
	done := c.Context.Done()
	if done == nil && c.purpose.isShared() {
		return c.never // with nil, rueidis would use ClientOption.ConnWriteTimeout as the deadline
	}
	return done
}

// errUnconnected refuses a dial on a caller's goroutine.
var errUnconnected error = &dial.Error{Cause: errors.New("there is no connection yet")}

func isUnconnected(err error) bool { return err != nil && errors.Is(err, errUnconnected) }

// unconnected reports whether no command was sent, because there was no connection and no dial was allowed.
func unconnected(results []rueidis.RedisResult) bool {
	for i := range results {
		if !isUnconnected(results[i].NonRedisError()) {
			return false
		}
	}
	return true
}

// mayNeedDial reports whether a pipeline has failed only for lack of a connection. That includes ErrRESP2PubSubMixed,
// because rueidis assumes RESP2 while it has no connection, and then refuses to mix Pub/Sub with other commands.
func mayNeedDial(results []rueidis.RedisResult) bool {
	return unconnected(results) || errors.Is(results[0].NonRedisError(), rueidis.ErrRESP2PubSubMixed)
}
