package send

import (
	"context"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// WaitForPrimary returns the client for a write that has no alternative.
// It waits while the server's name leads to no primary.
func (c *Client) WaitForPrimary(redis rueidis.Client) rueidis.Client {
	if redis == c.Redis && c.Pinned != nil {
		return c.Pinned.Client()
	}
	return redis
}

// Batched returns the batcher in place of the server's own client while the node is busy with writes.
func (c *Client) Batched(redis rueidis.Client) rueidis.Client {
	if redis == c.Redis && c.batcher.active() {
		return &c.batcher
	}
	return redis
}

// AcquireExclusive reports whether a command may use an exclusive connection.
// Few may at a time, because these connections stay open. After true, the caller must call ReleaseExclusive.
func (c *Client) AcquireExclusive(ctx context.Context) bool {
	if !c.allowsExclusive(ctx) {
		return false
	}
	users := c.exclusive.Add(1)
	if users > maxRoundTrips {
		c.ReleaseExclusive()
		return false
	}
	return true
}

// ReleaseExclusive undoes AcquireExclusive.
func (c *Client) ReleaseExclusive() { c.exclusive.Add(-1) }

// allowsExclusive reports whether a command may have a connection to itself. rueidis then uses the caller's goroutine,
// which takes half the time. The caller's deadline closes that connection, so a caller with little time must share:
// otherwise each read of a slow server would dial.
func (c *Client) allowsExclusive(ctx context.Context) bool {
	deadline, limited := ctx.Deadline()
	hurried := limited && time.Until(deadline) <= c.RemoteTimeout/10
	return !hurried && c.hasExclusive() && !c.Pinned.Saturated()
}

// hasExclusive reports whether exclusive connections are available at all.
func (c *Client) hasExclusive() bool {
	return !c.Replica && !c.SharedOnly && c.Pinned.DialFailure() == nil
}

// blocking returns a command that gives its round trip an exclusive connection.
func (c *Client) blocking(command rueidis.Completed) rueidis.Completed {
	return conn.Rebuild(c.Redis.B(), command.Commands(), conn.Blocking)
}
