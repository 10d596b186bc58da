package conn

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"
)

// A purpose says what a call of rueidis is for, and so what happens if rueidis dials during that call. It travels as
// a value of the call's context, which rueidis passes to ClientOption.DialCtxFn.
//
// A purpose decides only which goroutine waits for a dial, and whether the pool counts the connection. It does not
// affect which server a connection reaches. A dial without a purpose works as it does in rueidis alone.
type purpose uint32

const (
	unstated     purpose = iota // the call takes no context, or rueidis dials for itself
	useShared                   // send on a shared connection that exists; a dial is refused
	useExclusive                // send on an exclusive connection that exists; a dial is refused
	openShared                  // dial a shared connection, which is completed even if the caller leaves
	growPool                    // dial an exclusive connection that the pool counts
	openUnpooled                // dial a connection that the pool does not count, such as that of a stream
	finishWrite                 // like useShared, but rueidis has accepted a write, whose caller now waits for it
)

func (p purpose) refusesDial() bool { return p == useShared || p == useExclusive || p == finishWrite }

type purposeKey struct{}

func purposeOf(ctx context.Context) purpose {
	p, _ := ctx.Value(purposeKey{}).(purpose)
	return p
}

// A callContext tells the dial function whether a call of rueidis may dial: see purpose. It also keeps one caller's
// deadline from closing a shared connection.
type callContext struct {
	context.Context
	state   atomic.Uint32 // a purpose; only that of a detachedCall changes
	ordered bool          // Err changes the purpose to finishWrite
	// never is a channel that is never closed: see Done. It comes from the connector, because waiting on a
	// package-level channel would stop the fake clock of testing/synctest.
	never <-chan struct{}
}

// withPurpose returns the context for one call of rueidis.
func (c *connector) withPurpose(ctx context.Context, p purpose) *callContext {
	call := &callContext{Context: ctx, never: c.never}
	call.state.Store(uint32(p))
	return call
}

func (c *callContext) purpose() purpose { return purpose(c.state.Load()) }

func (c *callContext) swapPurpose(p purpose) (previous purpose) {
	return purpose(c.state.Swap(uint32(p)))
}

func (c *callContext) Value(key any) any {
	if _, ok := key.(purposeKey); ok {
		return c.purpose()
	}
	return c.Context.Value(key)
}

// Deadline hides the caller's deadline from rueidis on a shared connection. With a deadline, rueidis runs a lone
// command synchronously and closes the connection on timeout, which would fail other callers' commands.
func (c *callContext) Deadline() (deadline time.Time, ok bool) {
	if p := c.purpose(); p == useShared || p == openShared || p == finishWrite {
		return time.Time{}, false
	}
	return c.Context.Deadline()
}

func (c *callContext) Done() <-chan struct{} {
	p := c.purpose()
	if p == openShared {
		// Hide the cancellation from Done, but not from Err. rueidis's handshake watches Done, so the connection is
		// completed. A command first checks Err, so it is not sent after its caller has left.
		return c.never
	}
	done := c.Context.Done()
	if done == nil && (p == useShared || p == finishWrite) {
		return c.never // with nil, rueidis would use ClientOption.ConnWriteTimeout as the deadline
	}
	return done
}

// Err is what rueidis calls once it has a connection, right before it queues the commands. The purpose changes first.
// So a caller whose context has ended, and who then finds another purpose, knows that its write will never be sent.
func (c *callContext) Err() error {
	if c.ordered {
		c.swapPurpose(finishWrite)
	}
	return c.Context.Err()
}

// errUnconnected refuses a dial on a caller's goroutine.
var errUnconnected error = &DialError{errors.New("there is no connection yet")}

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
