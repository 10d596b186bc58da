package servers

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/localcache"
)

// Every node gets every message. With a fence for each, 100 nodes and 200 messages a second would keep a core of Redis
// busy. So the handlers of a node fence a server in turns, and one fence serves all messages that have arrived.
const (
	turnGap        = 15 * time.Millisecond
	clusterTurnGap = 50 * time.Millisecond // a cluster's fence also asks for the slots
	savedTurns     = 8                     // unused turns are kept, so that only a topic that stays busy waits
)

// AwaitTurn returns when a handler may fence the server. It waits for at most a quarter of the time until ctx's
// deadline. Concurrent handlers share the next turn.
func (s *Server) AwaitTurn(ctx context.Context) {
	if !s.Shard.Live() {
		return // the fence fails and serves no later message, so each message would wait for its own turn
	}
	gap := turnGap
	if s.inCluster() {
		gap = clusterTurnGap
	}
	now, turn := localcache.Now(), localcache.Instant(s.lastTurn.Load())
	if turn <= now {
		turn = max(turn.Add(gap), now.Add(-savedTurns*gap))
		s.lastTurn.Store(int64(turn))
	}
	wait := turn.Sub(now)
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/4)
	}
	if wait > 0 {
		_ = background.Pause(ctx, wait)
	}
}
