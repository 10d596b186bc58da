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

// busyPause is how long a link waits before it asks a busy server again, if the heartbeat is not shorter.
const busyPause = 20 * time.Millisecond

// A link is one connection with tracking on it, from the attempt to connect until it is given up. It goes from new to live to
// down, or from new to down, and never back. A new attempt is a new link.
type link struct {
	tracker    *Tracker
	prefixes   []string // that it follows
	connection *connection
	server     Server
	fences     fences
	node       string // its id in the cluster, if Options.Topology is set

	// The latest topology, and whether the next question is for the next one. Used by the goroutine that opens the link, then by that of serve.
	topology Topology
	slotsDue bool

	// Whether pushes depend on what the user may read, and whether the next question is for that: see rights.go. Used as the topology.
	filtered, rightsDue bool

	position     Position // the latest, if Options.Position is set; as the topology
	refusedRoles int      // how many of roleCommands the server has refused; as the topology

	// The latest mark, and when to ask for the next one, if Options.Resumed is set; as the topology.
	mark    mark
	markDue time.Time
	opened  time.Time // just before the link was asked to announce changes
	early   bool      // a push has come before the link was live, and nobody was told; guarded by tracker.delivery

	failing sync.Once
	down    chan struct{} // closed by fail, first of all
	err     error         // why; readable once down is closed

	live bool // between Live and Lost; guarded by tracker.delivery

	// The last round trip that was answered. Used by the goroutine of serve alone.
	answered struct {
		number uint64
		sent   time.Time
		took   [8]time.Duration // of the last ones
	}
}

// open connects, turns tracking on, and makes sure of it and of the server's role. The link it returns is not live yet.
func (t *Tracker) open(ctx context.Context) (*link, error) {
	ctx, cancel := withTimeout(ctx, t.options.Redis.Dialer.Timeout, "Redis.Dialer.Timeout")
	defer cancel()
	l := &link{tracker: t, prefixes: t.followed(), connection: new(connection), down: make(chan struct{})}
	l.fences.kick = background.NewSignal()
	settled := l.connection.connect(ctx, t.options.Redis, l.fail)
	err := l.handshake(ctx)
	if !settled() && err == nil {
		err = l.trouble("connect", context.Cause(ctx), "")
	}
	if err != nil {
		l.fail(err)
		t.discard(l)
		return nil, err
	}
	return l, nil
}

// handshake sends the commands that make a connection a link. Their order matters. The reader must run before the first push can
// come. Prefixes are sent once, on a fresh connection, all in one command.
func (l *link) handshake(ctx context.Context) error {
	if failure := l.connection.failure; failure != nil {
		return failure
	}
	value, err := l.connection.do(ctx, "HELLO", "3")
	if failure := l.connection.failure; failure != nil {
		return failure
	}
	if err != nil {
		return l.helloTrouble(causeOf(ctx, err))
	}
	hello, err := parseHello(value)
	if err != nil {
		return l.noTracking("HELLO 3", err, "connect to a Redis or Valkey server, or to a proxy that speaks RESP3")
	}
	if hello.mode == modeCluster && l.tracker.options.Topology == nil && !l.tracker.options.Replica {
		return l.failed("HELLO 3", ErrClusterNode, errors.New("the server is a node of a cluster"), "set Options.Topology, to be told when slots move")
	}
	if hello.protocol != 3 {
		return l.noTracking("HELLO 3", fmt.Errorf("protocol %d in the reply", hello.protocol), "connect to the server itself: the proxy before it does not speak RESP3")
	}
	l.server = Server{Address: l.address(), Product: hello.product, Version: hello.version, Connection: hello.connection}

	l.connection.receive(l.push)
	questions := []question{l.turnOn(), l.isOn()}
	if l.tracker.options.Resumed != nil {
		questions = append(questions, l.markNow())
	}
	if l.filtered = l.server.filtersPushes(); l.filtered {
		questions = append(questions, l.rights())
	}
	questions = append(questions, l.role())
	if l.tracker.options.Topology != nil {
		questions = append(questions, l.id(), l.slots(&l.topology))
	}
	l.opened = time.Now()
	return l.putTogether(ctx, questions)
}

// A question is a command whose answer is judged. Errors of judge that are no LinkError may mean anything.
type question struct {
	step    string
	command []string
	judge   func(value any, err error) error

	// fallback returns what to ask if the server does not offer the command to this user. It may be nil.
	fallback func() question
}

// put asks one question.
func (l *link) put(ctx context.Context, q question) error {
	value, err := l.connection.do(ctx, q.command...)
	return l.judge(ctx, q, answer{value, err})
}

// judge judges the answer to a question, or asks its fallback.
func (l *link) judge(ctx context.Context, q question, a answer) error {
	if reply.IsRefusal(a.err) && q.fallback != nil {
		return l.put(ctx, q.fallback())
	}
	return q.judge(a.value, a.err)
}

// putTogether asks questions in one round trip, and returns the first whose answer is not what it should be. If an answer is
// missing at the end, the missing answer is the trouble, whatever the others seem to say. If something swallows an answer, the
// next answer stands in its place.
func (l *link) putTogether(ctx context.Context, questions []question) error {
	answers := l.connection.doTogether(ctx, questions)
	last := answers[len(answers)-1].err
	incomplete := last != nil && !reply.IsError(last)
	for i, q := range questions {
		switch err := l.judge(ctx, q, answers[i]); {
		case err == nil:
		case incomplete:
			return l.trouble(q.step, causeOf(ctx, last), "")
		default:
			return l.handshakeTrouble(ctx, q.step, err)
		}
	}
	return nil
}

// turnOn has the server announce what is written under the prefixes.
func (l *link) turnOn() question {
	command := []string{"CLIENT", "TRACKING", "ON", "BCAST"}
	for _, prefix := range l.prefixes {
		command = append(command, "PREFIX", prefix)
	}
	const step = "CLIENT TRACKING"
	return question{step: step, command: command, judge: func(value any, err error) error {
		switch {
		case reply.IsRefusal(err):
			return l.noTracking(step, err, "use Redis 6.2 or later, or Valkey, without a proxy that blocks the command, and grant the user +client|tracking")
		case err == nil && value != "OK":
			return l.noTracking(step, fmt.Errorf("the reply is not OK: %s", brief(value)), "connect to the server itself, without a proxy")
		}
		return err
	}}
}

// isOn asks for the server's own view of the link.
func (l *link) isOn() question {
	const step = "CLIENT TRACKINGINFO"
	return question{step: step, command: []string{"CLIENT", "TRACKINGINFO"}, judge: func(value any, err error) error {
		if err == nil {
			if err := checkTracking(value, l.prefixes); err != nil {
				return l.noTracking(step, err, "connect to the server itself, without a proxy")
			}
			return nil
		}
		if reply.IsRefusal(err) {
			return nil // Redis 6.0 does not have it, and the user need not have the right to it
		}
		return err
	}}
}

func (l *link) handshakeTrouble(ctx context.Context, step string, err error) error {
	if _, isLinkError := errors.AsType[*LinkError](err); isLinkError {
		return err
	}
	return l.trouble(step, causeOf(ctx, err), "")
}

func (l *link) helloTrouble(err error) error {
	switch reply.Classify(err) {
	case reply.BadCredentials:
		return l.failed("HELLO 3", ErrCredentials, err, "correct Options.Redis.Username and Password, or what AuthCredentialsFn returns")
	case reply.NoProtocol:
		return l.noTracking("HELLO 3", err, "connect to the server itself: the proxy before it does not speak RESP3")
	case reply.UnknownCommand:
		return l.noTracking("HELLO 3", err, "use Redis 6.2 or later, or Valkey, without a proxy that does not speak RESP3")
	}
	return l.trouble("HELLO 3", err, "")
}

// goLive tells the handler that the link is live, unless it is down already.
func (l *link) goLive() error {
	t := l.tracker
	t.delivery.Lock()
	defer t.delivery.Unlock()
	if l.isDown() {
		return l.err
	}
	if !slices.Equal(l.prefixes, t.prefixes) {
		return l.trouble(conn.StepPrefixes, errPrefixes, "")
	}
	asOf, live := time.Now(), t.options.Handler.Live
	if t.options.Resumed != nil && l.resumes() {
		asOf, live = l.opened, t.options.Resumed
	}
	t.becameLive(l, asOf)
	t.current.Store(l)
	l.live = true
	if t.options.Topology != nil {
		t.options.Topology(l.topology)
	}
	live(asOf)
	return nil
}

func (l *link) isDown() bool {
	select {
	case <-l.down:
		return true
	default:
		return false
	}
}

// fail gives the link up. The first caller says why, and no call returns before the handler knows.
func (l *link) fail(err error) {
	l.failing.Do(func() {
		t := l.tracker
		if _, ok := errors.AsType[*LinkError](err); !ok && !errors.Is(err, ErrClosed) {
			err = &LinkError{Address: l.address(), Step: conn.StepConnection, Kind: ErrLinkDown, Cause: err}
		}
		l.err = err
		close(l.down)
		t.delivery.Lock()
		defer t.delivery.Unlock()
		if l.live {
			l.live = false
			t.options.Handler.Lost(err)
			t.lost(err) // before there is no current link: who finds none looks here for the reason
			t.current.Store(nil)
		}
	})
}

// push passes the keys of one push to the handler. The goroutine that reads the connection calls it, with nil for a null push,
// and also at the end of the connection, when the link is down already.
func (l *link) push(keys []rueidis.RedisMessage) {
	if len(keys) == 0 {
		l.deliver(Handler.Flush)
		return
	}
	if len(keys) > MaxPushKeys {
		l.deliver(func(h Handler) {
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
		if err != nil { // a name that is no string is a key we cannot name
			l.deliver(Handler.Flush)
			return
		}
		if !l.deliverKey(key) {
			return
		}
	}
}

// deliverKey passes one key to the handler, and reports whether it was allowed to. It takes the lock anew for each key. That
// costs some 40 ns, and a loss noticed elsewhere is then told after one key and not after a hundred thousand.
func (l *link) deliverKey(key string) bool {
	l.tracker.delivery.Lock()
	defer l.tracker.delivery.Unlock()
	if !l.mayDeliver() {
		return false
	}
	l.tracker.options.Handler.Invalidate(key)
	return true
}

// deliver makes one call to the handler, unless the link is not live.
func (l *link) deliver(call func(Handler)) {
	l.tracker.delivery.Lock()
	defer l.tracker.delivery.Unlock()
	if l.mayDeliver() {
		call(l.tracker.options.Handler)
	}
}

// mayDeliver reports, under the delivery lock, whether the handler may be told something. Once the link is down it may not, even
// if the goroutine that noticed the loss is still waiting for the lock to say so. What comes before the link is live is lost to the
// handler.
func (l *link) mayDeliver() bool {
	l.early = l.early || !l.live
	return l.live && !l.isDown()
}

// serve asks the server for its role at every heartbeat, and for as long as somebody waits for a fence. One round trip follows
// the other. In between, it renews the credentials when that is due. It returns when the link is down.
func (l *link) serve(ctx context.Context) {
	heartbeat := l.tracker.options.Heartbeat
	beat := time.NewTimer(heartbeat)
	defer beat.Stop()
	renewal := l.newRenewal()
	defer renewal.stop()
	for {
		select {
		case <-l.down:
			return
		case <-ctx.Done():
			l.fail(context.Cause(ctx))
			return
		case <-renewal.due():
			renewal.ask()
			continue
		case answer := <-renewal.answers:
			if err := l.authenticate(ctx, renewal, answer); err != nil {
				l.fail(err)
				return
			}
			continue
		case <-beat.C:
		case <-l.fences.kick:
		}
		if err := l.roundTrip(ctx); err != nil {
			l.fail(err)
			return
		}
		if l.fences.pending() {
			l.fences.kick.Give()
		}
		if err := l.renewMark(ctx); err != nil {
			l.fail(err)
			return
		}
		beat.Reset(heartbeat - time.Since(l.answered.sent))
	}
}

// ask sends one question: for the role or, every second time in a cluster, CLUSTER SLOTS. So the role and the slots that an as-of time
// rests on were both the server's own answers at that time or later, and a fence asks for both. If the user's rights matter, they
// are asked for every second time as well or, if another question has that turn, right after the role.
func (l *link) ask(ctx context.Context) error {
	if l.rightsDue {
		l.rightsDue = false
		return l.put(ctx, l.rights())
	}
	if !l.slotsDue {
		if err := l.put(ctx, l.role()); err != nil {
			return err
		}
		options := &l.tracker.options
		l.slotsDue = options.Topology != nil
		if l.filtered && (l.slotsDue || options.Position != nil) {
			return l.put(ctx, l.rights())
		}
		l.rightsDue = l.filtered
		return nil
	}
	var topology Topology
	if err := l.put(ctx, l.slots(&topology)); err != nil {
		return err
	}
	l.slotsDue = false
	if !topology.Equal(l.topology) {
		l.topology = topology
		l.deliver(func(Handler) { l.tracker.options.Topology(topology) })
	}
	return nil
}

// roundTrip asks until it gets an answer, but not for longer than the deadline. An answer confirms everything up to the moment at
// which the question answered before it was sent.
func (l *link) roundTrip(ctx context.Context) error {
	options := &l.tracker.options
	ctx, cancel := withTimeout(ctx, options.Deadline, "Deadline")
	defer cancel()
	for {
		number, sent, position := l.fences.begin(), time.Now(), l.position
		err := l.ask(ctx)
		if err == nil {
			if !options.Replica {
				position = l.position
			}
			l.confirm(number, sent, position)
			return nil
		}
		if !reply.IsBusy(err) {
			return l.roundTripTrouble(ctx, err)
		}
		select {
		case <-time.After(min(busyPause, options.Heartbeat)):
		case <-l.down:
			return l.err
		case <-ctx.Done():
			return l.roundTripTrouble(ctx, err)
		}
	}
}

func (l *link) roundTripTrouble(ctx context.Context, err error) error {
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
	return l.trouble(conn.StepHeartbeat, err, "")
}

// confirm takes note of an answered round trip. A primary's position comes from an answer to a question sent at the as-of time or
// later. A replica's position comes from the answer before this one, so that the pushes of all writes up to it have come.
func (l *link) confirm(number uint64, sent time.Time, position Position) {
	before := l.answered
	l.answered.number, l.answered.sent = number, sent
	l.answered.took[number%uint64(len(l.answered.took))] = max(time.Since(sent), 1)
	if before.number == 0 {
		return
	}
	l.deliver(func(h Handler) {
		l.tracker.confirmed(before.sent, sent, l.shortest())
		if l.tracker.options.Position != nil {
			l.tracker.options.Position(before.sent, position)
		}
		l.confirmMark()
		h.Confirm(before.sent)
		l.fences.release(before.number) // under the lock: a fence must not succeed by a link that was lost meanwhile
	})
}

// shortest returns the shortest of the last round trips: the time of the way to the server alone.
func (l *link) shortest() time.Duration {
	shortest := time.Duration(math.MaxInt64)
	for _, took := range l.answered.took {
		if took > 0 {
			shortest = min(shortest, took)
		}
	}
	return shortest
}

func (l *link) address() string { return l.tracker.options.Redis.InitAddress[0] }

func (l *link) failed(step string, kind, cause error, advice string) *LinkError {
	return &LinkError{Address: l.address(), Step: step, Kind: kind, Cause: l.connection.secrets.Redact(cause), Advice: advice}
}

func (l *link) noTracking(step string, cause error, advice string) *LinkError {
	return l.failed(step, ErrNoTracking, cause, advice)
}

// trouble is a failure that may pass.
func (l *link) trouble(step string, cause error, advice string) *LinkError {
	return l.failed(step, ErrLinkDown, cause, advice)
}
