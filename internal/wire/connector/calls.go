package connector

import (
	"context"
	"slices"
	"time"

	"github.com/redis/rueidis"
)

// LimitedKey is the context key that marks the library's own commands, with any value but nil. They use at most
// maxExclusive exclusive connections, and must not really block, because they may fall back to a shared one. They are
// not copied for another goroutine, so their caller must not reuse them after a timeout.
type LimitedKey struct{}

// PromptCancelKey is the context key that marks a command that must return as soon as its context ends, even if it
// then runs after the caller's next command. It uses another goroutine, because rueidis ignores the context while
// another caller redials the connection.
type PromptCancelKey struct{}

// Do sends one command.
func (c *Connector) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	if command.IsBlock() || !c.pipelining {
		return c.DoMulti(ctx, command)[0]
	}
	alone, call := c.enterShared(ctx)
	defer c.leaveShared(call)
	if alone {
		command = OnFirstConnection(command)
	}
	if err := c.awaitRoom(ctx, c.backlog, command.Slot()); err != nil {
		return rueidis.NewErrorResult(err)
	}
	result := c.doShared(ctx, command)
	c.backlog.record(result)
	return result
}

func (c *Connector) doShared(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	tried := c.mayTryShared(ctx)
	if tried {
		result := c.Client.Do(c.withPurpose(ctx, useShared), command)
		if !isUnconnected(result.NonRedisError()) {
			return result
		}
	}
	return c.sendDetached(ctx, tried, []rueidis.Completed{command})[0]
}

// DoMulti sends several commands in one round trip.
func (c *Connector) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	if len(commands) == 0 {
		return nil
	}
	if c.usesPool(commands) {
		return c.pool.send(ctx, commands)
	}
	alone, call := c.enterShared(ctx)
	defer c.leaveShared(call)
	if alone {
		commands = slices.Clone(commands) // other goroutines may be sending the same slice
		commands[0] = OnFirstConnection(commands[0])
	}
	if err := c.awaitRoom(ctx, c.backlog, slotOf(commands)); err != nil {
		return FailAll(err, len(commands))
	}
	results := c.doMultiShared(ctx, commands)
	c.backlog.record(results[0])
	return results
}

func (c *Connector) doMultiShared(ctx context.Context, commands []rueidis.Completed) []rueidis.RedisResult {
	tried := c.mayTryShared(ctx)
	if tried {
		results := c.Client.DoMulti(c.withPurpose(ctx, useShared), commands...)
		if !mayNeedDial(results) {
			return results
		}
	}
	return c.sendDetached(ctx, tried, commands)
}

// usesPool reports whether rueidis gives the commands a connection of their own.
func (c *Connector) usesPool(commands []rueidis.Completed) bool {
	for i := range commands {
		if commands[i].IsPipe() {
			return false
		}
		if commands[i].IsBlock() {
			return true
		}
	}
	return !c.mayShare(len(commands))
}

// mayShare reports whether rueidis sends n commands that do not block on a shared connection.
func (c *Connector) mayShare(n int) bool {
	return c.pipelining && (c.longPipeline == 0 || n < c.longPipeline)
}

// Send sends commands in one round trip. It uses Do for a single command, because only rueidis's Do can unblock a
// blocking command when its context ends.
func Send(ctx context.Context, redis rueidis.CoreClient, commands ...rueidis.Completed) []rueidis.RedisResult {
	_, isConnector := redis.(*Connector)
	// For a blocking command, Connector.Do would only call DoMulti with a new slice.
	onlyWraps := isConnector && len(commands) == 1 && commands[0].IsBlock()
	if len(commands) == 1 && !onlyWraps {
		return []rueidis.RedisResult{redis.Do(ctx, commands[0])}
	}
	return redis.DoMulti(ctx, commands...)
}

// FailAll returns n results with the same error.
func FailAll(err error, n int) []rueidis.RedisResult {
	return slices.Repeat([]rueidis.RedisResult{rueidis.NewErrorResult(err)}, n)
}

// DoCache reads through rueidis's own cache, if that is enabled.
func (c *Connector) DoCache(ctx context.Context, command rueidis.Cacheable, ttl time.Duration) rueidis.RedisResult {
	return c.readDetached(ctx, 1, func(ctx context.Context) []rueidis.RedisResult {
		return []rueidis.RedisResult{c.Client.DoCache(ctx, command, ttl)}
	})[0]
}

// DoMultiCache is DoCache for several commands.
func (c *Connector) DoMultiCache(ctx context.Context, commands ...rueidis.CacheableTTL) []rueidis.RedisResult {
	if len(commands) == 0 {
		return nil
	}
	return c.readDetached(ctx, len(commands), func(ctx context.Context) []rueidis.RedisResult {
		return c.Client.DoMultiCache(ctx, commands...)
	})
}

// Receive subscribes. Subscriptions share the connection of commands without keys, so a PING opens it.
func (c *Connector) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	if !c.single {
		return c.Client.Receive(ctx, subscribe, fn)
	}
	if c.connecting.Load() == 0 {
		err := c.Client.Receive(c.withPurpose(ctx, useShared), subscribe, fn)
		if !isUnconnected(err) {
			return err
		}
	}
	for {
		if err := c.Do(ctx, c.B().Ping().Build().ToPipe()).NonRedisError(); err != nil {
			return err
		}
		err := c.Client.Receive(c.withPurpose(ctx, openUnpooled), subscribe, fn) // RESP2 needs a second connection
		if !isUnconnected(err) {
			return err
		}
	}
}

// DoStream sends a command whose reply is streamed to a writer.
func (c *Connector) DoStream(ctx context.Context, command rueidis.Completed) rueidis.RedisResultStream {
	return c.Client.DoStream(c.withPurpose(ctx, openUnpooled), command)
}

// DoMultiStream is DoStream for several commands.
func (c *Connector) DoMultiStream(ctx context.Context, commands ...rueidis.Completed) rueidis.MultiRedisResultStream {
	return c.Client.DoMultiStream(c.withPurpose(ctx, openUnpooled), commands...)
}

// Dedicated calls fn with a dedicated connection.
func (c *Connector) Dedicated(fn func(rueidis.DedicatedClient) error) error {
	dedicated, release := c.Dedicate()
	defer release()
	return fn(dedicated)
}

// Dedicate returns a dedicated connection.
func (c *Connector) Dedicate() (rueidis.DedicatedClient, func()) { return c.pool.dedicate() }
