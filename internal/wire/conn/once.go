package conn

import (
	"context"
	"errors"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// ErrNoRunID means that this user cannot read the server's run ID.
var ErrNoRunID = errors.New("the server does not tell its run ID")

// Once builds a command with the current server's run ID, and sends it at most once, to that server only. After a
// READONLY reply the Pinned replaces its connections, as it does for the commands of the Client.
func (p *Pinned) Once(
	ctx context.Context, command func(b rueidis.Builder, run string) rueidis.Completed,
) rueidis.RedisResult {
	conns := p.acquire()
	defer conns.release()
	run := p.runOf(conns)
	if run == "" { // there may be no connection yet
		if err := conns.redis.Do(ctx, conns.redis.B().Ping().Build()).Error(); err != nil {
			return rueidis.NewErrorResult(err)
		}
		run = p.runOf(conns)
		if run == "" {
			return rueidis.NewErrorResult(ErrNoRunID)
		}
	}
	result := conns.redis.Do(ctx, command(conns.redis.B(), run))
	if err := result.Error(); reply.IsFromReplica(err) {
		p.onReadOnly(conns, err)
	}
	return result
}

// runOf returns the run ID of a connSet's server, or "" if it is unknown or the connSet has no connection yet.
func (p *Pinned) runOf(conns *connSet) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if conns.fresh {
		return ""
	}
	return conns.server.Run
}
