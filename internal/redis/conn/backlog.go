package conn

import (
	"context"
	"sync/atomic"

	"github.com/redis/rueidis"
)

// A Backlog keeps calls out of rueidis's queue while one server is silent. A command stays in that queue after its
// timeout, and rueidis ignores the caller's context while the queue is full.
//
// So once half a queue of calls has begun without any reply, further calls wait for the reply to one PING. A call that
// times out meanwhile is never sent. The zero value is ready, and a nil Backlog lets all calls pass.
type Backlog struct {
	sinceReply atomic.Int64 // the calls that have begun since the last reply
	ping       atomic.Pointer[ping]
}

// A ping is the PING for which calls wait.
type ping struct {
	done chan struct{}
	err  error // why the connection has failed; valid after done
}

// backlogLimit returns half the size of rueidis's queue.
func backlogLimit(option *rueidis.ClientOption) int64 {
	scale := option.RingScaleEachConn
	if scale <= 0 {
		scale = rueidis.DefaultRingScale
	}
	return 1 << (scale - 1)
}

// record notes the result of a call on a shared connection.
func (b *Backlog) record(result rueidis.RedisResult) {
	if b != nil && !unanswered(result) {
		b.sinceReply.Store(0)
	}
}

// awaitRoom waits until a call may use a shared connection to the server of a backlog. In a cluster, slot leads to that
// server. If the connection fails meanwhile, the call gets the same error as the calls in the queue.
func (c *connector) awaitRoom(ctx context.Context, b *Backlog, slot uint16) error {
	hasRoom := b == nil || b.sinceReply.Add(1) <= c.backlogLimit
	if hasRoom || ctx.Done() == nil { // a context that cannot end may as well wait in rueidis
		return nil
	}
	p := c.sharePing(b, slot)
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sharePing returns the running PING, or starts one.
func (c *connector) sharePing(b *Backlog, slot uint16) *ping {
	for {
		if running := b.ping.Load(); running != nil {
			return running
		}
		started := &ping{done: make(chan struct{})}
		if !b.ping.CompareAndSwap(nil, started) {
			continue
		}
		go func() {
			started.err = c.sendPing(slot)
			b.sinceReply.Store(0)
			b.ping.Store(nil)
			close(started.done)
		}()
		return started
	}
}

// sendPing waits for a reply or for the end of the connection. A single server without a connection is no error,
// because the waiting calls then dial it.
func (c *connector) sendPing(slot uint16) error {
	command := c.B().Ping().Build()
	if slot < noKey {
		command = InSlot(command, slot)
	}
	err := c.Client.Do(c.withPurpose(context.Background(), useShared), command).NonRedisError()
	if isUnconnected(err) {
		return nil
	}
	return err
}
