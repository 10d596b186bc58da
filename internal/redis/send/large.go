package send

import (
	"context"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
)

// A large value must stay off the shared connections. Every command behind it would wait for its transfer. If a reply
// exceeds the server's output buffer limit, Redis also closes the connection, and the writes in flight on it fail.

const (
	largeValueBytes = maxBatchBytes // for reads; a write is large sooner: see Isolating
	largeValueTime  = time.Minute   // how long reads keep to exclusive connections after a large value
)

func (c *Client) markLarge() { c.large.start(largeValueTime) }

// expectsLarge reports whether the server has lately had a large value. The size of a reply is not known in advance.
func (c *Client) expectsLarge() bool { return c.large.active() }

// noteReply records whether a read has returned a large value.
func (c *Client) noteReply(value *rueidis.RedisMessage) {
	if value.IsString() && value.CacheSize() > largeValueBytes {
		c.markLarge()
	}
}

// Isolating returns a client whose Do sends a large command on an exclusive connection.
// A command is large if it exceeds both exclusiveBytes and a full batch. The redirector is returned unchanged.
func (c *Client) Isolating(redis rueidis.Client) rueidis.Client {
	if redis != c.Redis && redis != &c.batcher {
		return redis
	}
	return isolating{redis, c}
}

type isolating struct {
	rueidis.Client
	owner *Client
}

func (w isolating) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	c, bytes := w.owner, bytesOf(command)
	if bytes > largeValueBytes {
		c.markLarge()
	}
	isLarge := bytes > max(exclusiveBytes, c.Batches.limit())
	if !isLarge || !c.hasExclusive() {
		return w.Client.Do(ctx, command)
	}
	ctx, cancel := background.WithTimeout(ctx, c.LongestWrite) // rueidis does not check a busy exclusive connection
	defer cancel()
	return c.Redis.Do(ctx, c.blocking(command))
}
