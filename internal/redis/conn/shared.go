package conn

import (
	"context"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
)

type promptCancelKey struct{}

// WithPromptCancel returns a context whose commands never wait for a shared connection on the caller's goroutine. Other commands do so
// in one case: their connection has broken, and another caller begins to dial it at the same instant.
func WithPromptCancel(ctx context.Context) context.Context {
	return context.WithValue(ctx, promptCancelKey{}, true)
}

// A sharedContext is for commands on a shared connection, which must exist. It hides the caller's deadline, but still ends at that
// deadline. With a visible deadline, rueidis runs a lone command synchronously and closes the connection on timeout, which fails the
// later commands.
type sharedContext struct {
	context.Context
	// never belongs to the client. A package-level channel would stop the clock of a testing/synctest bubble while a command waits for it.
	never <-chan struct{}
}

func (sharedContext) Deadline() (deadline time.Time, ok bool) { return time.Time{}, false }

// Done is never nil. With a nil channel, rueidis would close the connection in the same way after ClientOption.ConnWriteTimeout.
func (s sharedContext) Done() <-chan struct{} {
	if done := s.Context.Done(); done != nil {
		return done
	}
	return s.never
}

// A dialingContext is for a command that may dial its shared connection. Only Err reports that the caller has left. The handshake of
// rueidis watches Done, and a command first checks Err. So the connection is completed, and the command is not sent late.
type dialingContext struct{ sharedContext }

func (d dialingContext) Done() <-chan struct{} { return d.never }

// A sender sends n commands with a context.
type sender func(context.Context) []rueidis.RedisResult

// mayTryShared reports whether a command may use a shared connection on the caller's goroutine. rueidis makes a command wait, regardless
// of its context, for a connection that another command is dialing.
func (c *connector) mayTryShared(ctx context.Context) bool {
	if !c.single {
		return ctx.Done() == nil
	}
	return c.connecting.Load() == 0 && ctx.Value(promptCancelKey{}) == nil
}

// sendShared sends n commands on another goroutine, which dials their shared connection if necessary. It waits until ctx ends.
// missing means that the caller has just found no connection.
func (c *connector) sendShared(ctx context.Context, n int, missing bool, send sender) []rueidis.RedisResult {
	shared, done := sharedContext{ctx, c.never}, make(chan []rueidis.RedisResult, 1)
	if missing = missing || !c.single; missing {
		c.connecting.Add(1)
	}
	background.Go(func() {
		var results []rueidis.RedisResult
		if !missing {
			if results = send(shared); !unconnected(results) {
				done <- results
				return
			}
			c.connecting.Add(1)
		}
		// The command may have waited for the refused dial of another caller.
		for results = send(dialingContext{shared}); unconnected(results) && c.ctx.Err() == nil; {
			results = send(dialingContext{shared})
		}
		c.connecting.Add(-1)
		done <- results
	})
	select {
	case results := <-done:
		if unconnected(results) {
			return FailAll(rueidis.ErrClosing, n)
		}
		return results
	case <-ctx.Done():
		return FailAll(ctx.Err(), n)
	}
}
