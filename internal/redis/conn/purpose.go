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

type purposeKey struct{}

func purposeOf(ctx context.Context) purpose {
	p, _ := ctx.Value(purposeKey{}).(purpose)
	return p
}

// A callContext tells the dial function whether a call of rueidis may dial: see purpose. It also keeps one caller's
// deadline from closing a shared connection.
type callContext struct {
	context.Context
	purpose purpose
	// never is a channel that is never closed: see Done. It comes from the connector, because waiting on a
	// package-level channel would stop the fake clock of testing/synctest.
	never <-chan struct{}
	// accepted is set when rueidis calls Err. rueidis does that once it has a connection, right before it queues the
	// commands. The field is nil except for the writes of a detachedCall.
	accepted *atomic.Bool
}

// withPurpose returns the context for one call of rueidis.
func (c *connector) withPurpose(ctx context.Context, p purpose) context.Context {
	return &callContext{Context: ctx, purpose: p, never: c.never}
}

// currentPurpose ends openShared when rueidis has accepted a write. The caller then waits for rueidis, so rueidis must
// see the end of the context.
func (c *callContext) currentPurpose() purpose {
	if c.accepted != nil && c.accepted.Load() {
		return useShared
	}
	return c.purpose
}

// Err sets accepted before it looks at the context. So a caller whose context has ended, and who then finds accepted
// unset, knows that its commands will never be sent.
func (c *callContext) Err() error {
	if c.accepted != nil {
		c.accepted.Store(true)
	}
	return c.Context.Err()
}

func (c *callContext) Value(key any) any {
	if _, ok := key.(purposeKey); ok {
		return c.currentPurpose()
	}
	return c.Context.Value(key)
}

// Deadline hides the caller's deadline from rueidis on a shared connection. With a deadline, rueidis runs a lone
// command synchronously and closes the connection on timeout, which would fail other callers' commands.
func (c *callContext) Deadline() (deadline time.Time, ok bool) {
	if c.purpose == useShared || c.purpose == openShared {
		return time.Time{}, false
	}
	return c.Context.Deadline()
}

func (c *callContext) Done() <-chan struct{} {
	if c.currentPurpose() == openShared {
		// Hide the cancellation from Done, but not from Err. rueidis's handshake watches Done, so the connection is
		// completed. A command first checks Err, so it is not sent after its caller has left.
		return c.never
	}
	done := c.Context.Done()
	if done == nil && c.currentPurpose() == useShared {
		return c.never // with nil, rueidis would use ClientOption.ConnWriteTimeout as the deadline
	}
	return done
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
