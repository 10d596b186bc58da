package redisbus

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// loading is a client whose server refuses the first command as one that loads its data, and takes until ctx ends for the second.
type loading struct {
	commander
	commands int
	end      func() // ends the caller's context
}

func (c *loading) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	if c.commands++; c.commands == 1 {
		refusal := c.B().Eval().Script("return redis.error_reply('LOADING the server reads its data')").Numkeys(0).Build()
		return c.commander.Do(ctx, refusal)
	}
	c.end()
	<-ctx.Done()
	return c.commander.Do(ctx, command)
}

// TestReasonOutlivesDeadline: the caller's deadline ends an attempt, and the error still says what the attempt before it found.
func TestReasonOutlivesDeadline(t *testing.T) {
	streams := shortLived(t, redistest.Start(t, redistest.Config{}), 1<<20, time.Hour)
	ctx, cancel := context.WithCancelCause(t.Context())
	streams.client = &loading{commander: streams.client, end: func() { cancel(context.DeadlineExceeded) }}
	_, err := streams.Listen(ctx, "topic", &calls{})
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "LOADING") {
		t.Errorf("listen gave %v, want the deadline and what the server said", err)
	}
}
