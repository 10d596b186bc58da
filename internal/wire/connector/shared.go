package connector

import (
	"context"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A sender sends a call's commands with the given context, and returns one result for each.
type sender func(context.Context) []rueidis.RedisResult

// enterShared counts a call until leaveShared. It reports whether the client has one server and no other call is using
// its shared connections. Such a call should take the first connection, because rueidis would pick one at random, and
// might have to dial it.
//
// An Outlasting call that is not alone counts only while its caller waits. Its connection may hang, and it must not
// drive lone callers from a healthy first connection to that one.
func (c *Connector) enterShared(ctx context.Context) (alone bool, call *Outlasting) {
	if c.sharing.Add(1) == 1 || !c.single {
		return c.single, nil
	}
	if call = outlastingOf(ctx); call != nil && call.counted.CompareAndSwap(nil, c) {
		return false, call
	}
	return false, nil
}

func (c *Connector) leaveShared(call *Outlasting) {
	if call != nil {
		call.uncount()
	} else {
		c.sharing.Add(-1)
	}
}

// mayTryShared reports whether a command may use a shared connection on the caller's goroutine.
// rueidis makes a command wait, regardless of its context, for a connection that another command is dialing.
func (c *Connector) mayTryShared(ctx context.Context) bool {
	if !c.single {
		return ctx.Done() == nil
	}
	return c.connecting.Load() == 0 && ctx.Value(PromptCancelKey{}) == nil
}

// sendDetached sends commands on other goroutines, which may outlive the call. tried is as for detach.
//
// The goroutines get copies, because rueidis recycles a command even after a late reply. By then the caller may be
// sending that command again, or have put other commands into the slice.
func (c *Connector) sendDetached(ctx context.Context, tried bool, commands []rueidis.Completed) []rueidis.RedisResult {
	if ctx.Value(LimitedKey{}) != nil { // the library does not reuse its own commands after a timeout
		return c.sendByShard(ctx, tried, commands)
	}
	b := c.B()
	copies := lists.Map(commands, func(command rueidis.Completed) rueidis.Completed { return clone(b, command) })
	results := c.sendByShard(ctx, tried, copies)
	if !slices.ContainsFunc(results, unanswered) {
		recycle(commands)
	}
	return results
}

func unanswered(result rueidis.RedisResult) bool { return result.NonRedisError() != nil }

// sendByShard makes one detachedCall for each shard of a cluster. When ctx ends, only the commands of the shards that
// have not answered fail.
func (c *Connector) sendByShard(ctx context.Context, tried bool, commands []rueidis.Completed) []rueidis.RedisResult {
	var shards [][]int
	if c.shards != nil && len(commands) > 1 {
		shards = c.shards.Split(commands)
	}
	lent := background.Lend(ctx)
	defer lent.End()
	start := func(commands []rueidis.Completed) detachedCall {
		anyNode := slotOf(commands) == noKey // a cluster's commands without a key have no order
		ordered := !OnlyReads(commands) && !anyNode && ctx.Value(PromptCancelKey{}) == nil
		return c.detach(lent, tried, ordered, c.senderOf(lent, commands))
	}
	if len(shards) < 2 {
		return start(commands).wait(ctx, len(commands))
	}
	calls := lists.Map(shards, func(indexes []int) detachedCall { return start(lists.Pick(commands, indexes)) })
	results := make([]rueidis.RedisResult, len(commands))
	for shard, indexes := range shards {
		for i, result := range calls[shard].wait(ctx, len(indexes)) {
			results[indexes[i]] = result
		}
	}
	return results
}

// senderOf returns the sender of one shard's commands. It first waits for room at that shard, until the caller's
// context ends.
func (c *Connector) senderOf(caller *background.Loan, commands []rueidis.Completed) sender {
	return func(ctx context.Context) []rueidis.RedisResult {
		var backlog *Backlog
		slot := slotOf(commands)
		if c.shards != nil {
			backlog = c.shards.BacklogOf(slot)
		}
		if err := c.awaitRoom(caller, backlog, slot); err != nil {
			return FailAll(err, len(commands))
		}
		results := Send(ctx, c.Client, commands...)
		backlog.record(results[0])
		return results
	}
}

// readDetached sends n reads on another goroutine, which may dial their shared connection. It waits until ctx ends.
func (c *Connector) readDetached(ctx context.Context, n int, send sender) []rueidis.RedisResult {
	lent := background.Lend(ctx)
	defer lent.End()
	return c.detach(lent, true /* tried */, false /* ordered */, send).wait(ctx, n)
}
