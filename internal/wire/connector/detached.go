package connector

import (
	"cmp"
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A detachedCall delivers the outcome of a sender that runs on another goroutine.
type detachedCall struct {
	ctx     *callContext
	ordered bool // the commands must not overtake the caller's next ones
	ended   chan outcome
}

type outcome struct {
	results  []rueidis.RedisResult
	panicked any
}

// detach starts a detachedCall. tried means that the caller has just tried in vain, so a dial is needed.
func (c *Connector) detach(lent *background.Loan, tried, ordered bool, send sender) detachedCall {
	call := detachedCall{ctx: c.withPurpose(lent, useShared), ordered: ordered, ended: make(chan outcome, 1)}
	dialsAtOnce := tried || !c.single
	if dialsAtOnce {
		c.connecting.Add(1)
	}
	go func() {
		background.GrowStack()
		var results []rueidis.RedisResult
		defer func() { call.ended <- outcome{results, recover()} }()
		if !dialsAtOnce {
			results = send(call.ctx)
			if !mayNeedDial(results) {
				return
			}
			c.connecting.Add(1)
		}
		defer c.connecting.Add(-1)
		results = c.dialAndSend(call.ctx, send)
	}()
	return call
}

// dialAndSend sends commands that no earlier attempt has sent, and lets rueidis dial. It returns nil if the caller's
// context has ended during an earlier attempt. That caller may be waiting for the result, and must not wait for a dial.
func (c *Connector) dialAndSend(ctx *callContext, send sender) []rueidis.RedisResult {
	ctx.purpose = openShared
	for {
		wasSending := ctx.sending.Swap(false)
		if wasSending && ctx.callersErr() != nil {
			return nil
		}
		results := send(ctx)
		refusedForAnother := unconnected(results) // rueidis has returned the error of another caller's refused dial
		if !refusedForAnother || c.isClosed() {
			return results
		}
	}
}

// wait returns the n results of the call, or fails them if ctx ends before they arrive. If rueidis has panicked, as it
// does for a transaction across slots, wait panics with the same value.
//
// Once rueidis is sending a write, the caller waits until rueidis returns, as it would with rueidis alone. Otherwise:
//
//  1. The connection's queue is full, so the goroutine waits for room. The caller times out, and leaves.
//  2. Redis answers. The caller's next write finds room first, and succeeds.
//  3. The earlier write enters the queue, and overwrites the newer value.
//
// rueidis returns when ctx ends, unless its queue is full, which a Backlog makes rare. For an Outlasting call, it
// returns with the replies.
func (call detachedCall) wait(ctx context.Context, n int) []rueidis.RedisResult {
	ctx = callerOf(ctx)
	var o outcome
	select {
	case o = <-call.ended:
	case <-ctx.Done():
		mustWait := (call.ordered || call.ctx.call != nil) && call.ctx.sending.Load()
		if len(call.ended) == 0 && !mustWait {
			return FailAll(ctx.Err(), n)
		}
		o = <-call.ended
	}
	if o.panicked != nil {
		panic(o.panicked)
	}
	if unconnected(o.results) {
		return FailAll(cmp.Or(ctx.Err(), rueidis.ErrClosing), n)
	}
	return o.results
}
