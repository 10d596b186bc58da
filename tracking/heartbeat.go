package tracking

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// busyRetryDelay is the delay before a retry on a busy server, unless the heartbeat interval is shorter.
const busyRetryDelay = 20 * time.Millisecond

// heartbeatLoop makes one round trip per heartbeat, and back-to-back round trips while a fence waits. Between round trips it renews
// the credentials when they are due. It returns when the connection is down.
func (tc *trackingConn) heartbeatLoop(ctx context.Context) {
	heartbeat := tc.tracker.options.Heartbeat
	timer := time.NewTimer(heartbeat)
	defer timer.Stop()
	renewal := tc.newRenewal()
	defer renewal.stop()
	for {
		select {
		case <-tc.down:
			return
		case <-ctx.Done():
			tc.fail(background.Cause(ctx))
			return
		case <-renewal.due():
			renewal.fetch()
			continue
		case credentials := <-renewal.results:
			if err := tc.authenticate(ctx, renewal, credentials); err != nil {
				tc.fail(err)
				return
			}
			continue
		case <-timer.C:
		case <-tc.fences.wakeup:
		}
		if err := tc.roundTrip(ctx); err != nil {
			tc.fail(err)
			return
		}
		if tc.fences.pending() {
			tc.fences.wakeup.Give()
		}
		if err := tc.refreshCounter(ctx); err != nil {
			tc.fail(err)
			return
		}
		timer.Reset(heartbeat - time.Since(tc.answered.sent))
	}
}

// sendHeartbeat requests the role or, every second time in a cluster, CLUSTER SLOTS. The server has thus reported both at or after
// each watermark, and a fence checks both. If the ACL filters pushes, the ACL check also runs every second time. When the slots or
// the position need that round trip, the ACL check directly follows the role instead.
func (tc *trackingConn) sendHeartbeat(ctx context.Context) error {
	if tc.aclDue {
		tc.aclDue = false
		return tc.send(ctx, tc.aclRequest())
	}
	if !tc.slotsDue {
		if err := tc.send(ctx, tc.roleRequest()); err != nil {
			return err
		}
		options := &tc.tracker.options
		tc.slotsDue = options.Topology != nil
		if tc.filtered && (tc.slotsDue || options.Position != nil) {
			return tc.send(ctx, tc.aclRequest())
		}
		tc.aclDue = tc.filtered
		return nil
	}
	var topology Topology
	if err := tc.send(ctx, tc.slotsRequest(&topology)); err != nil {
		return err
	}
	tc.slotsDue = false
	if !topology.Equal(tc.topology) {
		tc.topology = topology
		tc.deliver(func(Handler) { tc.tracker.options.Topology(topology) })
	}
	return nil
}

// roundTrip sends a heartbeat, and retries on a busy server until Options.Deadline. The reply confirms all writes before the start
// of the previous round trip.
func (tc *trackingConn) roundTrip(ctx context.Context) error {
	options := &tc.tracker.options
	ctx, cancel := options.withDeadline(ctx)
	defer cancel()
	for {
		number, sent, position := tc.fences.begin(), time.Now(), tc.position
		err := tc.sendHeartbeat(ctx)
		if err == nil {
			if !options.Replica {
				position = tc.position
			}
			tc.confirm(number, sent, position)
			return nil
		}
		if !reply.IsBusy(err) {
			return tc.heartbeatError(ctx, err)
		}
		select {
		case <-time.After(min(busyRetryDelay, options.Heartbeat)):
		case <-tc.down:
			return tc.err
		case <-ctx.Done():
			return tc.heartbeatError(ctx, err)
		}
	}
}

func (tc *trackingConn) heartbeatError(ctx context.Context, err error) error {
	if _, ok := errors.AsType[*LinkError](err); ok {
		return err
	}
	if ctx.Err() != nil {
		cause := background.Cause(ctx)
		if errors.Is(cause, ErrClosed) {
			return cause
		}
		if text, ok := reply.Text(err); ok {
			cause = fmt.Errorf("%w: %s", cause, text)
		}
		err = cause
	}
	return tc.transient(conn.StepHeartbeat, err, "")
}

// confirm records a completed round trip and advances the watermark. A primary's position comes from a command sent at or after the
// watermark. A replica's position comes from the previous reply, so the pushes for all writes up to that position have arrived.
func (tc *trackingConn) confirm(number uint64, sent time.Time, position Position) {
	before := tc.answered
	tc.answered.number, tc.answered.sent = number, sent
	tc.answered.took[number%uint64(len(tc.answered.took))] = max(time.Since(sent), 1)
	if before.number == 0 {
		return
	}
	tc.deliver(func(h Handler) {
		tc.tracker.recordWatermark(before.sent, sent, tc.minRoundTrip())
		if tc.tracker.options.Position != nil {
			tc.tracker.options.Position(before.sent, position)
		}
		tc.confirmCounter()
		h.Confirm(before.sent)
		tc.fences.release(before.number) // under the lock, so that a fence cannot succeed on a lost connection
	})
}

// minRoundTrip returns the shortest recent round trip, which estimates the network latency.
func (tc *trackingConn) minRoundTrip() time.Duration {
	shortest := time.Duration(math.MaxInt64)
	for _, took := range tc.answered.took {
		if took > 0 {
			shortest = min(shortest, took)
		}
	}
	return shortest
}
