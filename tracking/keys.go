package tracking

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// A keyHandler is a Handler of the root package that tracks single keys instead of prefixes. It reads those keys on the
// tracking connection itself. With REDIRECT, a registration would end silently when the reading connection closes.
type keyHandler interface {
	// ReadOn receives each connection just before Handler.Live.
	ReadOn(conn.KeyTracking)
}

func (o *Options) tracksKeys() bool {
	_, ok := o.Handler.(keyHandler)
	return ok
}

// rueidis ignores the caller's context while its ring is full, so reads use at most half of it.
const (
	readRingScale = 9
	maxUnanswered = 1 << (readRingScale - 1)
)

var errBacklog = errors.New("tracking: the connection has too many unanswered reads")

// A backlog numbers the reads of a connection. Replies come in order, so each one also settles the earlier reads,
// whose callers may have left.
type backlog struct {
	mu       sync.Mutex
	sent     uint64
	answered uint64
	overdue  uint64 // the connection is late until this read is answered
}

// add returns the number of a read that is about to be sent, unless the backlog is full.
func (b *backlog) add() (number uint64, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.sent-b.answered >= maxUnanswered {
		return 0, false
	}
	b.sent++
	return b.sent, true
}

func (b *backlog) totals() (sent, answered uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sent, b.answered
}

func (b *backlog) settle(number uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.answered = max(b.answered, number)
}

func (b *backlog) markLate() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.overdue = b.sent
}

func (b *backlog) isLate() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.answered < b.overdue
}

// Read implements conn.KeyTracking.
func (tc *trackingConn) Read(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	if tc.isDown() {
		return conn.FailAll(tc.err, len(commands))
	}
	number, ok := tc.reads.add()
	if !ok {
		return conn.FailAll(errBacklog, len(commands))
	}
	results := tc.conn.dedicated.DoMulti(ctx, commands...)
	if results[len(results)-1].NonRedisError() == nil {
		tc.reads.settle(number)
	}
	return results
}

// AllowsMGET implements conn.KeyTracking. Before 7.0, Redis puts the push of an expired key inside the reply to MGET
// (fact 17 of docs/coherence.md). An unknown version counts as an old one.
func (tc *trackingConn) AllowsMGET() bool {
	first, _, _ := strings.Cut(tc.server.Version, ".")
	major, _ := strconv.Atoi(first)
	return major >= 7
}

// MarkLate implements conn.KeyTracking. It starts a heartbeat, whose reply shows that the connection has caught up.
func (tc *trackingConn) MarkLate() {
	tc.reads.markLate()
	tc.fences.wakeup.Give()
}

// Prompt implements conn.KeyTracking.
func (tc *trackingConn) Prompt() bool { return !tc.isDown() && !tc.reads.isLate() }

// Progress implements conn.KeyTracking.
func (tc *trackingConn) Progress() conn.Progress {
	sent, answered := tc.reads.totals()
	return conn.Progress{Sent: sent, Answered: answered, Bytes: tc.conn.socket.received.Load()}
}

// withDeadline returns the context for one round trip on a live connection. Its reply may wait behind those of large
// reads, so the deadline restarts while they arrive.
func (tc *trackingConn) withDeadline(parent context.Context) (context.Context, context.CancelFunc) {
	options := &tc.tracker.options
	if !options.tracksKeys() {
		return options.withDeadline(parent)
	}
	ctx, cancel := background.WithCancelCause(parent)
	seen := tc.Progress()
	watchdog := time.AfterFunc(options.Deadline, func() {
		for ctx.Err() == nil && tc.Progress().TransfersSince(seen) {
			seen = tc.Progress()
			_ = background.Pause(ctx, options.Deadline)
		}
		cancel(noReplyError(options.Deadline, options.deadlineOption()))
	})
	return ctx, func() {
		watchdog.Stop()
		cancel(nil)
	}
}
