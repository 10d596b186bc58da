package connector

import (
	"context"
	"math/bits"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/redis/rueidis"
)

// A Backlog keeps calls out of rueidis's queues while one server is silent. A command stays in its queue after its
// timeout, and rueidis's default queue ignores the caller's context while it is full.
//
// So once the calls since the last reply nearly fill the queues, further calls wait at a gate. The next reply on any
// connection opens it. A call that times out meanwhile is never sent. The zero value is ready, and a nil Backlog lets
// all calls pass.
type Backlog struct {
	sinceReply atomic.Int64         // the calls that have begun since the last reply
	gate       atomic.Pointer[gate] // nil while no call has to wait
}

// A gate is where calls wait for the end of one silence.
type gate struct{ opened chan struct{} }

// queues describes rueidis's shared connections to one server, each of which has a queue.
type queues struct {
	count int64
	limit int64 // how many calls may begin without a reply, in all queues together
}

// queuesOf repeats how rueidis applies the defaults of PipelineMultiplex and RingScaleEachConn, which it does not tell.
// The limit leaves a quarter of each queue for the calls from before the last reply, and for rueidis's random choice.
func queuesOf(option *rueidis.ClientOption, mode rueidis.ClientMode) queues {
	multiplex := max(option.PipelineMultiplex, 0)
	if option.PipelineMultiplex == 0 && mode != rueidis.ClientModeCluster {
		log2 := bits.Len(uint(runtime.GOMAXPROCS(0))) - 1
		multiplex = min(log2, 2)
	}
	scale := option.RingScaleEachConn
	if scale <= 0 {
		scale = rueidis.DefaultRingScale
	}
	count, size := int64(1)<<multiplex, int64(1)<<scale
	return queues{count: count, limit: count * size * 3 / 4}
}

// weightOf returns how much of the limit a call takes. Calls that all share one queue count once for each queue.
func (q queues) weightOf(slot uint16) int64 {
	if slot == onFirst {
		return q.count
	}
	return 1
}

// pings returns how many PINGs almost certainly reach a working connection. rueidis picks each connection at random,
// and one may hang alone.
func (q queues) pings() int {
	if q.count == 1 {
		return 1
	}
	return 16
}

// record notes the result of a call on a shared connection.
func (b *Backlog) record(result rueidis.RedisResult) {
	if b != nil && !unanswered(result) {
		b.open(b.gate.Load())
	}
}

// open restarts the count, and opens g unless it is nil or already open.
func (b *Backlog) open(g *gate) {
	b.sinceReply.Store(0)
	if g != nil && b.gate.CompareAndSwap(g, nil) {
		close(g.opened)
	}
}

// awaitRoom waits until a call may use a shared connection to the server of a backlog. slot is that of its commands.
func (c *Connector) awaitRoom(ctx context.Context, b *Backlog, slot uint16) error {
	hasRoom := b == nil || b.sinceReply.Add(c.queues.weightOf(slot)) <= c.queues.limit
	if hasRoom {
		return nil
	}
	ctx = callerOf(ctx)
	if ctx.Done() == nil { // a context that cannot end may as well wait in rueidis
		return nil
	}
	select {
	case <-c.closedGate(b, slot).opened:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// closedGate returns the gate at which calls wait. If there is none, it closes a new one.
func (c *Connector) closedGate(b *Backlog, slot uint16) *gate {
	for {
		if g := b.gate.Load(); g != nil {
			return g
		}
		g := &gate{opened: make(chan struct{})}
		if b.gate.CompareAndSwap(nil, g) {
			go c.provokeReply(b, g, slot)
			return g
		}
	}
}

// provokeReply sends PINGs, because the callers of the queued commands may all have left, so that record would see no
// reply. If all PINGs fail, the gate opens too, and the waiting calls make their own attempts.
// The PINGs skip enterShared, so that a lone caller stays on the connection that holds its timed-out writes.
func (c *Connector) provokeReply(b *Backlog, g *gate, slot uint16) {
	var pinging sync.WaitGroup
	for range c.queues.pings() {
		ping := c.pingOfAnyConnection()
		if slot < noKey {
			ping = InSlot(ping, slot) // the slot leads to the cluster's node
		}
		pinging.Go(func() { b.record(c.doShared(context.Background(), ping)) })
	}
	pinging.Wait()
	if b.gate.Load() == g {
		b.open(g)
	}
}

// pingOfAnyConnection returns a PING for a random shared connection. Without a key, it would take the first one.
func (c *Connector) pingOfAnyConnection() rueidis.Completed {
	return c.B().Ping().Build().ToPipe().SetSlot("any key")
}
