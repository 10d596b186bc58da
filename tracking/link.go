package tracking

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// busyRetryDelay is the delay before a retry on a busy server, unless the heartbeat interval is shorter.
const busyRetryDelay = 20 * time.Millisecond

// A trackingConn is one tracking connection, from the dial until it is dropped. Its state goes from new to live to down, or from
// new to down, and never back. Each reconnect creates a new trackingConn.
type trackingConn struct {
	tracker  *Tracker
	prefixes []string // the tracked prefixes
	conn     *dedicatedConn
	server   Server
	fences   fenceQueue
	node     string // the server's cluster node ID, if Options.Topology is set

	// These fields belong to the goroutine that opens the connection and then runs heartbeatLoop.
	topology     Topology      // the latest
	slotsDue     bool          // the next heartbeat requests the slots
	filtered     bool          // the server filters pushes by the user's ACL
	aclDue       bool          // the next heartbeat checks the ACL
	position     Position      // the latest, if Options.Position is set
	refusedRoles int           // how many of roleCommands the server has refused
	counter      changeCounter // the latest, if Options.Resumed is set
	counterDue   time.Time     // when to read the counter again
	opened       time.Time     // just before CLIENT TRACKING was sent

	failOnce sync.Once
	down     chan struct{} // closed first by fail
	err      error         // the reason; readable once down is closed

	// These fields are guarded by tracker.delivery.
	live       bool // between Live and Lost
	missedPush bool // a push arrived before the connection was live, and was dropped

	// The last completed round trip. Only heartbeatLoop uses it.
	answered struct {
		number uint64
		sent   time.Time
		took   [8]time.Duration // durations of the most recent round trips
	}
}

// open connects, enables tracking, and verifies tracking and the server's role. The returned connection is not live yet.
func (t *Tracker) open(ctx context.Context) (*trackingConn, error) {
	ctx, cancel := withTimeout(ctx, t.options.Redis.Dialer.Timeout, "Redis.Dialer.Timeout")
	defer cancel()
	tc := &trackingConn{tracker: t, prefixes: t.followed(), conn: new(dedicatedConn), down: make(chan struct{})}
	tc.fences.wakeup = background.NewSignal()
	detach := tc.conn.connect(ctx, t.options.Redis, tc.fail)
	err := tc.handshake(ctx)
	if !detach() && err == nil {
		err = tc.transient("connect", context.Cause(ctx), "")
	}
	if err != nil {
		tc.fail(err)
		t.discard(tc)
		return nil, err
	}
	return tc, nil
}

// handshake turns a new connection into a tracking connection. The order matters: the reader must run before the first push can
// arrive. All prefixes are sent once, in one command, on a new connection.
func (tc *trackingConn) handshake(ctx context.Context) error {
	if failure := tc.conn.failure; failure != nil {
		return failure
	}
	value, err := tc.conn.do(ctx, "HELLO", "3")
	if failure := tc.conn.failure; failure != nil {
		return failure
	}
	if err != nil {
		return tc.helloError(causeOf(ctx, err))
	}
	hello, err := parseHello(value)
	if err != nil {
		return tc.noTracking("HELLO 3", err, "connect to a Redis or Valkey server, or to a proxy that speaks RESP3")
	}
	if hello.mode == modeCluster && tc.tracker.options.Topology == nil && !tc.tracker.options.Replica {
		return tc.newError("HELLO 3", ErrClusterNode, errors.New("the server is a node of a cluster"), "set Options.Topology, to be told when slots move")
	}
	if hello.protocol != 3 {
		return tc.noTracking("HELLO 3", fmt.Errorf("protocol %d in the reply", hello.protocol), "connect to the server itself: the proxy before it does not speak RESP3")
	}
	tc.server = Server{Address: tc.address(), Product: hello.product, Version: hello.version, Connection: hello.connection}

	tc.conn.receive(tc.onPush)
	requests := []request{tc.enableTracking(), tc.verifyTracking()}
	if tc.tracker.options.Resumed != nil {
		requests = append(requests, tc.counterRequest())
	}
	if tc.filtered = tc.server.filtersPushes(); tc.filtered {
		requests = append(requests, tc.aclRequest())
	}
	requests = append(requests, tc.roleRequest())
	if tc.tracker.options.Topology != nil {
		requests = append(requests, tc.nodeIDRequest(), tc.slotsRequest(&tc.topology))
	}
	tc.opened = time.Now()
	return tc.sendAll(ctx, requests)
}

// A request is a command with a check of its reply. An error from check that is not a LinkError is still unclassified.
type request struct {
	step    string
	command []string
	check   func(value any, err error) error

	// fallback returns the request to send if the server refuses the command to this user. It may be nil.
	fallback func() request
}

// send sends one request and checks its reply.
func (tc *trackingConn) send(ctx context.Context, req request) error {
	value, err := tc.conn.do(ctx, req.command...)
	return tc.check(ctx, req, response{value, err})
}

// check checks the response to a request, or sends the request's fallback.
func (tc *trackingConn) check(ctx context.Context, req request, a response) error {
	if reply.IsRefusal(a.err) && req.fallback != nil {
		return tc.send(ctx, req.fallback())
	}
	return req.check(a.value, a.err)
}

// sendAll sends requests in one round trip, and returns the error of the first check that fails. If the last reply is missing, that
// is the error, whatever the other replies say: when a proxy drops a reply, the following replies shift into its place.
func (tc *trackingConn) sendAll(ctx context.Context, requests []request) error {
	responses := tc.conn.doMulti(ctx, requests)
	last := responses[len(responses)-1].err
	incomplete := last != nil && !reply.IsError(last)
	for i, req := range requests {
		switch err := tc.check(ctx, req, responses[i]); {
		case err == nil:
		case incomplete:
			return tc.transient(req.step, causeOf(ctx, last), "")
		default:
			return tc.handshakeError(ctx, req.step, err)
		}
	}
	return nil
}

// enableTracking makes the server push invalidations for the prefixes.
func (tc *trackingConn) enableTracking() request {
	command := []string{"CLIENT", "TRACKING", "ON", "BCAST"}
	for _, prefix := range tc.prefixes {
		command = append(command, "PREFIX", prefix)
	}
	const step = "CLIENT TRACKING"
	return request{step: step, command: command, check: func(value any, err error) error {
		switch {
		case reply.IsRefusal(err):
			return tc.noTracking(step, err, "use Redis 6.2 or later, or Valkey, without a proxy that blocks the command, and grant the user +client|tracking")
		case err == nil && value != "OK":
			return tc.noTracking(step, fmt.Errorf("the reply is not OK: %s", excerpt(value)), "connect to the server itself, without a proxy")
		}
		return err
	}}
}

// verifyTracking checks the server's own view of the connection.
func (tc *trackingConn) verifyTracking() request {
	const step = "CLIENT TRACKINGINFO"
	return request{step: step, command: []string{"CLIENT", "TRACKINGINFO"}, check: func(value any, err error) error {
		if err == nil {
			if err := checkTracking(value, tc.prefixes); err != nil {
				return tc.noTracking(step, err, "connect to the server itself, without a proxy")
			}
			return nil
		}
		if reply.IsRefusal(err) {
			return nil // the command is optional: Redis 6.0 lacks it, and the ACL may deny it
		}
		return err
	}}
}

func (tc *trackingConn) handshakeError(ctx context.Context, step string, err error) error {
	if _, isLinkError := errors.AsType[*LinkError](err); isLinkError {
		return err
	}
	return tc.transient(step, causeOf(ctx, err), "")
}

func (tc *trackingConn) helloError(err error) error {
	switch reply.Classify(err) {
	case reply.BadCredentials:
		return tc.newError("HELLO 3", ErrCredentials, err, "correct Options.Redis.Username and Password, or what AuthCredentialsFn returns")
	case reply.NoProtocol:
		return tc.noTracking("HELLO 3", err, "connect to the server itself: the proxy before it does not speak RESP3")
	case reply.UnknownCommand:
		return tc.noTracking("HELLO 3", err, "use Redis 6.2 or later, or Valkey, without a proxy that does not speak RESP3")
	}
	return tc.transient("HELLO 3", err, "")
}

// goLive tells the handler that the connection is live, unless it is already down.
func (tc *trackingConn) goLive() error {
	t := tc.tracker
	t.delivery.Lock()
	defer t.delivery.Unlock()
	if tc.isDown() {
		return tc.err
	}
	if !slices.Equal(tc.prefixes, t.prefixes) {
		return tc.transient(conn.StepPrefixes, errPrefixes, "")
	}
	asOf, live := time.Now(), t.options.Handler.Live
	if t.options.Resumed != nil && tc.resumes() {
		asOf, live = tc.opened, t.options.Resumed
	}
	t.recordLive(tc, asOf)
	t.current.Store(tc)
	tc.live = true
	if t.options.Topology != nil {
		t.options.Topology(tc.topology)
	}
	live(asOf)
	return nil
}

func (tc *trackingConn) isDown() bool {
	select {
	case <-tc.down:
		return true
	default:
		return false
	}
}

// fail drops the connection. The first caller sets the reason, and no call returns before the handler has been told.
func (tc *trackingConn) fail(err error) {
	tc.failOnce.Do(func() {
		t := tc.tracker
		if _, ok := errors.AsType[*LinkError](err); !ok && !errors.Is(err, ErrClosed) {
			err = &LinkError{Address: tc.address(), Step: conn.StepConnection, Kind: ErrLinkDown, Cause: err}
		}
		tc.err = err
		close(tc.down)
		t.delivery.Lock()
		defer t.delivery.Unlock()
		if tc.live {
			tc.live = false
			t.options.Handler.Lost(err)
			t.recordLost(err) // first: a caller that finds no current connection reads the reason from the status
			t.current.Store(nil)
		}
	})
}

// onPush passes the keys of one push to the handler. It runs on the goroutine that reads the connection. keys is nil for a null
// push, and at the end of the connection, which is then already down.
func (tc *trackingConn) onPush(keys []rueidis.RedisMessage) {
	if len(keys) == 0 {
		tc.deliver(Handler.Flush)
		return
	}
	if len(keys) > MaxPushKeys {
		tc.deliver(func(h Handler) {
			if o, ok := h.(OverflowHandler); ok {
				o.Overflow()
			} else {
				h.Flush()
			}
		})
		return
	}
	for i := range keys {
		key, err := keys[i].ToString()
		if err != nil { // the key is unknown if its name is not a string
			tc.deliver(Handler.Flush)
			return
		}
		if !tc.deliverKey(key) {
			return
		}
	}
}

// deliverKey passes one key to the handler, and reports whether that was allowed. Locking per key costs about 40 ns. In return, a
// loss detected elsewhere is reported after one key instead of after a hundred thousand.
func (tc *trackingConn) deliverKey(key string) bool {
	tc.tracker.delivery.Lock()
	defer tc.tracker.delivery.Unlock()
	if !tc.mayDeliver() {
		return false
	}
	tc.tracker.options.Handler.Invalidate(key)
	return true
}

// deliver makes one call to the handler if the connection is live.
func (tc *trackingConn) deliver(call func(Handler)) {
	tc.tracker.delivery.Lock()
	defer tc.tracker.delivery.Unlock()
	if tc.mayDeliver() {
		call(tc.tracker.options.Handler)
	}
}

// mayDeliver reports whether the handler may be called. The caller holds the delivery lock. Delivery stops once the connection is
// down, even if fail is still waiting for the lock. Pushes that arrive before the connection is live are dropped.
func (tc *trackingConn) mayDeliver() bool {
	tc.missedPush = tc.missedPush || !tc.live
	return tc.live && !tc.isDown()
}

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
			tc.fail(context.Cause(ctx))
			return
		case <-renewal.due():
			renewal.fetch()
			continue
		case result := <-renewal.results:
			if err := tc.authenticate(ctx, renewal, result); err != nil {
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
	ctx, cancel := withTimeout(ctx, options.Deadline, "Deadline")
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
		cause := context.Cause(ctx)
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

func (tc *trackingConn) address() string { return tc.tracker.options.Redis.InitAddress[0] }

func (tc *trackingConn) newError(step string, kind, cause error, advice string) *LinkError {
	return &LinkError{Address: tc.address(), Step: step, Kind: kind, Cause: tc.conn.secrets.Redact(cause), Advice: advice}
}

func (tc *trackingConn) noTracking(step string, cause error, advice string) *LinkError {
	return tc.newError(step, ErrNoTracking, cause, advice)
}

// transient returns the error for a failure that may be temporary.
func (tc *trackingConn) transient(step string, cause error, advice string) *LinkError {
	return tc.newError(step, ErrLinkDown, cause, advice)
}
