package connector

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A pacer keeps an overload from outlasting its cause. A timed-out command stays in its queue, and its value still
// crosses the link. So later commands time out behind it, and add to the queue in turn.
//
//  1. A slow call makes the pacer send PINGs. If none has a reply within the timeout, a new call would have none either.
//  2. The calls that ask AwaitTurn then wait, until a PING shows that the queues have drained.
//  3. They pass in rounds, with PINGs behind each round. All at once would fill the queues again.
//  4. The pacer stops when a round is at most half full. A round of that size has just been in time.
//
// The pacer closes no connection, and does not touch a command that is on its way. So it cannot reorder writes.
// After a stall, pacing costs a distant node up to four round trips. SetMany, per-key tracking and the drop-in clients
// do not ask for a turn, so they recover later.
type pacer struct {
	resting atomic.Bool           // a probe has just begun
	turns   atomic.Pointer[turns] // nil while no call has to wait
}

// A turns lets waiting calls pass: one for each send, or all when a channel is closed.
//
// A call that has waited long passes only while the rounds are quick. On a slow link it would time out on its way, and
// take the room of a call that could succeed. A busy, distant node would then stay paced for good.
type turns struct{ fresh, aged chan struct{} }

// minRound is the size of the first round, and of the smallest.
const minRound = 8

// AwaitTurn waits while the shared connections are more than a timeout behind. ctx has a deadline, and c may be nil.
func (c *Connector) AwaitTurn(ctx context.Context) error {
	if c == nil {
		return nil
	}
	t := c.pacer.turns.Load()
	if t == nil {
		return nil
	}
	deadline, _ := ctx.Deadline()
	select {
	case <-t.fresh:
		return nil
	case <-time.After(time.Until(deadline) / 4):
		return background.Wait(ctx, t.aged)
	case <-ctx.Done():
		return background.Cause(ctx)
	}
}

// NoteSlow records that a call has timed out, or has queued for a good part of the timeout. c may be nil.
//
// Its probes overlap. If it waited for one that is just in time, the queues would grow for another timeout.
func (c *Connector) NoteSlow(timeout time.Duration) {
	if c == nil || !c.pipelining || c.pacer.turns.Load() != nil || c.pacer.resting.Swap(true) {
		return
	}
	time.AfterFunc(timeout/4, func() { c.pacer.resting.Store(false) })
	go func() {
		answered, _ := c.pingShared(c.queues.pings())
		select {
		case <-answered:
		case <-time.After(timeout):
			c.pace(answered, timeout)
		}
	}()
}

// pace makes calls wait until drained is closed. It then lets them pass in rounds, until few are left.
//
// The rounds double while their PINGs are in time, and otherwise halve. A stricter limit would keep a busy link paced
// for good.
func (c *Connector) pace(drained <-chan struct{}, timeout time.Duration) {
	t := &turns{fresh: make(chan struct{}), aged: make(chan struct{})}
	if !c.pacer.turns.CompareAndSwap(nil, t) {
		return
	}
	<-drained
	round, isQuick := minRound, true
	for t.admit(round, isQuick) > round/2 {
		took := c.awaitRound(timeout)
		isQuick = took < timeout/4
		if took < timeout {
			round *= 2
		} else {
			round = max(round/2, minRound)
		}
	}
	c.pacer.turns.Store(nil)
	close(t.fresh)
	if isQuick {
		close(t.aged)
	}
}

// admit lets up to limit waiting calls pass, the fresh ones first.
func (t *turns) admit(limit int, alsoAged bool) (admitted int) {
	for admitted < limit && (give(t.fresh) || alsoAged && give(t.aged)) {
		admitted++
	}
	return admitted
}

func give(turn chan<- struct{}) (taken bool) {
	select {
	case turn <- struct{}{}:
		return true
	default:
		return false
	}
}

// awaitRound waits until the calls of a round have left the queues, and returns how long that took.
func (c *Connector) awaitRound(timeout time.Duration) time.Duration {
	_ = background.Pause(c.ctx, timeout/200) // the calls must enter the queues before the PINGs
	began := time.Now()
	first, half := c.pingShared(3 * c.queues.pings()) // with fewer, half may meet the one hung connection of four
	<-first
	select {
	case <-half: // the shortest queue alone would hide that the others grow
	case <-time.After(timeout): // a connection may hang alone
	}
	return time.Since(began)
}

// pingShared sends PINGs on random shared connections. first is closed at the first reply, and half once most of the
// PINGs have one. Both are also closed when all PINGs have failed or the client is closed. The PINGs skip enterShared,
// as those of provokeReply do.
func (c *Connector) pingShared(pings int) (first, half <-chan struct{}) {
	halfCtx, endHalf := context.WithCancel(c.ctx)
	firstCtx, endFirst := context.WithCancel(halfCtx)
	var pinging sync.WaitGroup
	var replies atomic.Int64
	for range pings {
		pinging.Go(func() {
			if unanswered(c.doShared(context.Background(), c.pingOfAnyConnection())) {
				return
			}
			endFirst()
			if 2*replies.Add(1) > int64(pings) {
				endHalf()
			}
		})
	}
	go func() {
		pinging.Wait()
		endFirst()
		endHalf()
	}()
	return firstCtx.Done(), halfCtx.Done()
}
