package conn

import (
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
)

// PromptCancelKey is the context key that marks a command that must return as soon as its context ends. Such a command
// uses a shared connection from another goroutine. An unmarked command may run on the caller's goroutine, where rueidis
// ignores the context if another caller has just begun to redial the connection.
type PromptCancelKey struct{}

// A sender sends a call's commands with the given context, and returns one result for each.
type sender func(context.Context) []rueidis.RedisResult

// enterShared counts a call until leaveShared. It reports whether the client has one server and no other call is using
// its shared connections. Such a call should take the first connection, because rueidis would pick one at random, and
// might have to dial it.
func (c *connector) enterShared() (alone bool) { return c.sharing.Add(1) == 1 && c.single }

func (c *connector) leaveShared() { c.sharing.Add(-1) }

// OnFirstConnection makes rueidis send a command, or a pipeline that starts with it, on the first of its shared
// connections. rueidis does that for a command without keys, so the function removes the slot.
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
		for unconnected(results) && !c.isClosed() { // rueidis has returned the error of another caller's refused dial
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
