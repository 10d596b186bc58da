package conn

import (
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
)

// PromptCancelKey is the context key of commands that never wait for a shared connection on the caller's goroutine.
// Other commands do so in one case: their connection has broken, and another caller begins to dial it at that instant.
type PromptCancelKey struct{}

// A sender sends n commands with a context.
type sender func(context.Context) []rueidis.RedisResult

// enterShared counts a call until leaveShared. It reports whether no other call uses a single server's shared
// connections. Such a call takes the first connection: rueidis would pick one at random, and might have to dial it.
func (c *connector) enterShared() (alone bool) { return c.sharing.Add(1) == 1 && c.single }

func (c *connector) leaveShared() { c.sharing.Add(-1) }

// OnFirstConnection makes rueidis send a command, or a pipeline that starts with it, like a command without keys.
func OnFirstConnection(command rueidis.Completed) rueidis.Completed { return command.SetSlot("") }

// mayTryShared reports whether a command may use a shared connection on the caller's goroutine.
// rueidis makes a command wait, regardless of its context, for a connection that another command is dialing.
func (c *connector) mayTryShared(ctx context.Context) bool {
	if !c.single {
		return ctx.Done() == nil
	}
	return c.connecting.Load() == 0 && ctx.Value(PromptCancelKey{}) == nil
}

// sendShared sends n commands on another goroutine, which dials their shared connection if necessary. It waits until
// ctx ends. missing means that the caller has just found no connection.
func (c *connector) sendShared(ctx context.Context, n int, missing bool, send sender) []rueidis.RedisResult {
	done := make(chan []rueidis.RedisResult, 1)
	dialsAtOnce := missing || !c.single
	if dialsAtOnce {
		c.connecting.Add(1)
	}
	lent := background.Lend(ctx)
	defer lent.End()
	background.Go(func() {
		if !dialsAtOnce {
			results := send(c.withPurpose(lent, useShared))
			if !mayNeedDial(results) {
				done <- results
				return
			}
			c.connecting.Add(1)
		}
		opening := c.withPurpose(lent, openShared)
		results := send(opening)
		for unconnected(results) && !c.isClosed() { // the command has waited for the refused dial of another caller
			results = send(opening)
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
