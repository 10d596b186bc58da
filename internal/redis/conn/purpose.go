package conn

import (
	"context"
	"errors"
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
	write   writeProgress
	// never is a channel that is never closed: see Done. It comes from the connector, because waiting on a
	// package-level channel would stop the fake clock of testing/synctest.
	never <-chan struct{}
}

// withPurpose returns the context for one call of rueidis.
func (c *connector) withPurpose(ctx context.Context, p purpose) *callContext {
	return &callContext{Context: ctx, purpose: p, never: c.never}
}

func (c *callContext) Value(key any) any {
	if _, ok := key.(purposeKey); !ok {
		return c.Context.Value(key)
	}
	if awaited := c.write.endQueueing(); awaited { // rueidis is about to dial, which must now end with the context
		return useShared
	}
	return c.purpose
}

// Err is what rueidis calls once it has a connection, right before it queues the commands.
func (c *callContext) Err() error {
	c.write.beginQueueing()
	return c.Context.Err()
}

// Deadline hides the caller's deadline from rueidis on a shared connection. With a deadline, rueidis runs a lone
// command synchronously and closes the connection on timeout, which would fail other callers' commands.
func (c *callContext) Deadline() (deadline time.Time, ok bool) {
	if c.purpose == useShared || c.purpose == openShared {
		return time.Time{}, false
	}
	return c.Context.Deadline()
}

// Done is what rueidis calls during a handshake, and once it has queued the commands.
func (c *callContext) Done() <-chan struct{} {
	awaited := c.write.endQueueing()
	if c.purpose == openShared && !awaited {
		// Hide the cancellation from Done, but not from Err. rueidis's handshake watches Done, so the connection is
		// completed. A command first checks Err, so it is not sent after its caller has left.
		return c.never
	}
	done := c.Context.Done()
	if done == nil && c.purpose == useShared {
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
