package conn

import (
	"context"
	"sync/atomic"

	"github.com/redis/rueidis"
)

// A backlog keeps calls out of rueidis's queue while a single server is silent. A command stays in that queue after its
// timeout, and rueidis ignores the caller's context while the queue is full.
//
// So once half a queue of calls has begun without any reply, further calls wait for the reply to one PING. A call that
// times out meanwhile is never sent.
type backlog struct {
	limit      int64        // half of rueidis's queue
	sinceReply atomic.Int64 // the calls that have begun since the last reply
	ping       atomic.Pointer[ping]
}

// A ping is the PING for which calls wait.
type ping struct {
	done chan struct{}
	err  error // why the connection has failed; valid after done
}

func (b *backlog) init(option *rueidis.ClientOption) {
	scale := option.RingScaleEachConn
	if scale <= 0 {
		scale = rueidis.DefaultRingScale
	}
	b.limit = 1 << (scale - 1)
}

// record notes the result of a call on a shared connection.
func (b *backlog) record(result rueidis.RedisResult) {
	if !unanswered(result) {
		b.sinceReply.Store(0)
	}
}

// awaitRoom waits until a call may use a shared connection. If the connection fails meanwhile, the call gets the same
// error as the calls in the queue.
//
// A client of several servers never waits, because a silent server would delay the calls for the others.
func (c *connector) awaitRoom(ctx context.Context) error {
	if !c.single {
		return nil
	}
	hasRoom := c.backlog.sinceReply.Add(1) <= c.backlog.limit
	if hasRoom || ctx.Done() == nil { // a context that cannot end may as well wait in rueidis
		return nil
	}
	p := c.sharePing()
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sharePing returns the running PING, or starts one.
func (c *connector) sharePing() *ping {
	for {
		if running := c.backlog.ping.Load(); running != nil {
			return running
		}
		started := &ping{done: make(chan struct{})}
		if c.backlog.ping.CompareAndSwap(nil, started) {
			go c.sendPing(started)
			return started
		}
	}
}

// sendPing waits for a reply or for the end of the connection, and then releases the calls. It leaves a dial to them.
func (c *connector) sendPing(p *ping) {
	err := c.Client.Do(c.withPurpose(context.Background(), useShared), c.B().Ping().Build()).NonRedisError()
	if !isUnconnected(err) {
		p.err = err
	}
	c.backlog.sinceReply.Store(0)
	c.backlog.ping.Store(nil)
	close(p.done)
}
