package conn

import (
	"context"
	"errors"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// ErrNoRunID means that a server does not tell this user its run ID.
var ErrNoRunID = errors.New("the server does not tell its run ID")

// Once sends a command to the server that the connections lead to, and never a second time or to another server. The command is made for the run ID of that server. If the server refuses
// to write, the guard heeds that, as it does with the commands of the Client.
func (g *Pinned) Once(ctx context.Context, command func(b rueidis.Builder, run string) rueidis.Completed) rueidis.RedisResult {
	n := g.client.enter()
	defer n.leave()
	run := g.runOf(n)
	if run == "" { // there may be no connection yet
		if err := n.redis.Do(g.shared(ctx), n.redis.B().Ping().Build()).Error(); err != nil {
			return rueidis.NewErrorResult(err)
		}
		if run = g.runOf(n); run == "" {
			return rueidis.NewErrorResult(ErrNoRunID)
		}
	}
	result := n.redis.Do(g.shared(ctx), command(n.redis.B(), run))
	if err := result.Error(); reply.IsFromReplica(err) {
		g.readOnly(n, err)
	}
	return result
}

// runOf returns the run ID of the server that all connections of a generation lead to; "" if there are none yet, or if it is not known.
func (g *Pinned) runOf(n *generation) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n.fresh {
		return ""
	}
	return n.server.Run
}
