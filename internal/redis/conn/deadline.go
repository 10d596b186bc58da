package conn

import (
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
)

type promptCancelKey struct{}

// WithPromptCancel returns a context whose commands return as soon as it ends. Otherwise rueidis makes a command wait, regardless of
// its context, for a shared connection that another command is dialing.
func WithPromptCancel(ctx context.Context) context.Context {
	return context.WithValue(ctx, promptCancelKey{}, true)
}

// Do sends one command.
func (c *Client) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return c.DoMulti(ctx, command)[0]
}

// DoMulti sends several commands in one round trip.
func (c *Client) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	if len(commands) == 0 {
		return nil
	}
	if commands[0].IsBlock() || ctx.Value(promptCancelKey{}) == nil || ctx.Done() == nil {
		return c.sendWithRetry(ctx, commands)
	}
	done := make(chan []rueidis.RedisResult, 1)
	background.Go(func() { done <- c.sendWithRetry(ctx, commands) })
	select {
	case results := <-done:
		return results
	case <-ctx.Done(): // rueidis sends nothing for a context that has ended
		return FailAll(ctx.Err(), len(commands))
	}
}
