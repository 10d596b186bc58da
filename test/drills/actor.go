package main

import (
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A phase is the part of a client's life that an event meets. A drill has each client once in each of its phases.
type phase string

const (
	steady   phase = "steady"
	starting phase = "start-up"
	closing  phase = "Close"
	hitsOnly phase = "hits" // the client reads only unchanged keys, and writes again well after the event
)

var (
	commonPhases = []phase{steady, starting, closing} // of every client
	phases       = []phase{steady, starting, closing, hitsOnly}
)

// A callKind groups the calls that are compared between two clients.
type callKind int

const (
	startCall callKind = iota
	readCall
	writeCall
	popCall
	listenCall       // a subscription, which lasts until it fails
	sparedListenCall // the same, on a server of the cluster that the event does not befall
	closeCall
	unusualCall // hurried, large or part of a burst: it may fail, but must keep its deadline
	callKinds
)

func (k callKind) String() string {
	return [...]string{"start", "read", "write", "blocking pop", "subscription", "spared subscription", "Close", "call"}[k]
}

func (k callKind) isSubscription() bool { return k == listenCall || k == sparedListenCall }

// The traffic is light, so that several drills can run side by side.
const (
	readPace  = 80 * time.Millisecond
	writePace = 200 * time.Millisecond
	probePace = time.Second

	typedDeadline   = 2 * time.Second
	hurriedDeadline = 300 * time.Millisecond
	patientDeadline = 10 * time.Second // of plain and drop-in clients, and of large calls
	startDeadline   = 3 * time.Second
	closeDeadline   = 200 * time.Millisecond
	closeDelay      = 300 * time.Millisecond // from the event to Close, so that calls are under way
)

// A callTally sums up the calls of one kind.
type callTally struct {
	calls, failed int
	firstReads    int           // the failures that are errFirstRead
	resubscribed  int           // the failures that are errResubscribed
	atReplica     int           // the failures whose error names a replica
	failure       string        // the first
	slowest       time.Duration // less the stalls of the process
	longest       time.Duration // with them
	overrun       time.Duration // the most that a call outlasted its deadline, less the stalls
}

// A streak is a time in which a client works fully.
type streak struct {
	since          time.Time
	checks, writes int
	broken         string // what ended the last one
}

// An actor is one client in one phase, with its traffic and what came of it.
type actor struct {
	drill     *drill
	client    *drillClient
	phase     phase
	ownPrefix string // no other client tracks it
	tap       *tap

	subject  atomic.Pointer[subject] // nil until it has started
	closed   atomic.Bool
	unrouted atomic.Bool // its readiness probe fails
	onlyHits atomic.Bool // the phase hitsOnly has begun
	busy     atomic.Int64

	mu        sync.Mutex
	tallies   [callKinds]callTally
	streak    streak
	atReplica replicaReads
	misreport string    // the first report of Health or Stats that a read contradicts
	stale     string    // the first read that the oracle refused
	losses    []finding // of an event in which Redis loses writes
}

func (a *actor) String() string { return a.client.name + "/" + string(a.phase) }

func (a *actor) readPrefix() string {
	if a.client.sourced {
		return loadedPrefix
	}
	return storedPrefix
}

// spawn runs work on a goroutine with the actor's label, which every goroutine of its client inherits.
func (a *actor) spawn(ctx context.Context, work func(context.Context)) {
	a.busy.Add(1)
	go func() {
		defer a.busy.Add(-1)
		pprof.SetGoroutineLabels(pprof.WithLabels(ctx, pprof.Labels("actor", a.String())))
		work(ctx)
	}()
}

// call makes one call and records it. Only its deadline ends it.
func (a *actor) call(ctx context.Context, kind callKind, deadline time.Duration, do func(context.Context) error) error {
	if a.closed.Load() && kind != closeCall {
		return nearcache.ErrClosed
	}
	began, stalled := time.Now(), a.drill.stalls.total()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deadline)
	defer cancel()
	err := do(ctx)
	took := time.Since(began)
	net := took - (a.drill.stalls.total() - stalled)

	a.mu.Lock()
	defer a.mu.Unlock()
	t := &a.tallies[kind]
	t.calls++
	t.slowest, t.longest, t.overrun = max(t.slowest, net), max(t.longest, took), max(t.overrun, net-deadline)
	switch {
	case kind == unusualCall || kind == closeCall || a.closed.Load():
	case err != nil:
		if errors.Is(err, errFirstRead) {
			t.firstReads++
		}
		if errors.Is(err, errResubscribed) {
			t.resubscribed++
		}
		if namesReplica(err) {
			t.atReplica++
		}
		if t.failed++; t.failed == 1 {
			t.failure = err.Error()
		}
		a.streak = streak{since: time.Now(), broken: fmt.Sprintf("a %v fails: %v", kind, err)}
	case kind == popCall || kind.isSubscription(): // they are slow on purpose
	case kind == startCall || net > nearcache.DefaultRemoteTimeout && !a.drill.untimed:
		a.streak = streak{since: time.Now(), broken: fmt.Sprintf("a %v takes %v", kind, took.Round(time.Millisecond))}
	case kind == writeCall:
		a.streak.writes++
	}
	return err
}

func (a *actor) deadline() time.Duration {
	if a.client.typed() && !a.drill.untimed && !a.readsDensely() {
		return typedDeadline
	}
	return patientDeadline
}

// start opens the client, again and again as a supervisor would, and then runs its traffic until ctx ends.
func (a *actor) start(ctx context.Context) {
	deadline := max(startDeadline, a.deadline(), a.tap.dialTimeout)
	if a.phase != starting || a.drill.lag.Load() > 0 {
		deadline = rig.Patience // many clients start at once, or a mirror has much to scan
	}
	for ctx.Err() == nil {
		var s *subject
		err := a.call(ctx, startCall, deadline, func(ctx context.Context) (err error) {
			s, err = a.client.open(ctx, a)
			return err
		})
		if err == nil {
			a.subject.Store(s)
			a.resume(ctx)
			return
		}
		if s != nil {
			_ = a.call(ctx, closeCall, closeDeadline, s.close)
		}
		_ = background.Pause(ctx, 2*writePace)
	}
}

// resume runs the traffic of a client that has started, until ctx ends.
func (a *actor) resume(ctx context.Context) {
	s := a.subject.Load()
	if s == nil {
		return
	}
	repeat := func(pace time.Duration, step func(ctx context.Context, turn int)) {
		a.spawn(ctx, func(ctx context.Context) {
			for turn := 0; background.Pause(ctx, pace) == nil && !a.closed.Load(); turn++ {
				step(ctx, turn)
			}
		})
	}
	offset := 0
	switch {
	case a.client.sourced:
		offset = drillKeys
	case a.client.announced:
		offset = announcedKeys
	}
	r := actorReader{a, s, offset, a.witness(oracle.Default, nearcache.DefaultMaxStaleness), a.witness(oracle.Fresh, 0)}
	if a.onlyHits.Load() {
		repeat(2*readPace, func(ctx context.Context, _ int) { r.check(ctx) })
		return
	}
	repeat(readPace, r.step)
	if a.readsDensely() {
		repeat(densePace, a.denseRead(s))
	}
	repeat(writePace, func(ctx context.Context, turn int) {
		if !a.unrouted.Load() {
			_ = a.write(ctx, s, turn%8)
		}
	})
	waits := a.phase != starting // a drop-in client may start while its plain client cannot, and so makes no call
	if waits && s.pop != nil {
		repeat(readPace, func(ctx context.Context, _ int) { _ = a.call(ctx, popCall, a.deadline(), s.pop) })
	}
	if waits && s.listen != nil {
		repeat(writePace, func(ctx context.Context, _ int) { a.listen(ctx, s, listenCall, struckChannel) })
		if channel := a.drill.spared; channel != "" {
			repeat(writePace, func(ctx context.Context, _ int) { a.listen(ctx, s, sparedListenCall, channel) })
		}
	}
	if a.client.probed {
		repeat(probePace, func(context.Context, int) { a.unrouted.Store(!s.serving()) })
	}
	if a.client.typed() {
		repeat(2*writePace, func(ctx context.Context, turn int) {
			if !a.drill.underWay.Load() || a.unrouted.Load() {
				return
			}
			_ = a.call(ctx, unusualCall, hurriedDeadline, func(ctx context.Context) error {
				if s.get == nil {
					return s.put(ctx, "", "hurried")
				}
				_, err := s.get(ctx, -1-turn) // never in L1
				return err
			})
		})
	}
}

func (a *actor) write(ctx context.Context, s *subject, key int) error {
	return a.call(ctx, writeCall, a.deadline(), func(ctx context.Context) error {
		return s.put(ctx, a.drill.keyName(key), "small")
	})
}

func (a *actor) witness(demand oracle.Demand, bound time.Duration) *oracle.Reader {
	return a.drill.outsider.oracle.ReaderOf(a.client.feature, oracle.Outside, demand, bound)
}

// close closes the client once.
func (a *actor) close(ctx context.Context) {
	if s := a.subject.Load(); s != nil && !a.closed.Swap(true) {
		_ = a.call(ctx, closeCall, closeDeadline, s.close)
	}
}

// An actorReader makes an actor's reads, one after the other.
type actorReader struct {
	*actor
	subject        *subject
	offset         int // of its keys in the oracle
	bounded, fresh *oracle.Reader
}

func (r actorReader) step(ctx context.Context, turn int) {
	s := r.subject
	switch {
	case turn%4 == 0:
		r.check(ctx)
	case s.get == nil || r.unrouted.Load():
	case turn%4 == 1:
		_, _ = r.read(ctx, r.fresh, s.fresh, turn/4%hotKeys)
	case turn%4 == 2 && s.batch != nil:
		keys := append(numbers(0, hotKeys), absentKey)
		_ = r.call(ctx, readCall, r.deadline(), func(ctx context.Context) error {
			began := oracle.Now()
			values, err := s.batch(ctx, keys)
			for i := 0; err == nil && i < len(keys); i++ {
				r.testify(r.bounded, keys[i], values[i], began)
			}
			return err
		})
	default:
		_, _ = r.read(ctx, r.bounded, s.get, numbers(0, hotKeys)...)
	}
}

// read reads keys until one fails.
func (r actorReader) read(ctx context.Context, w *oracle.Reader, get func(context.Context, int) (*item, error), keys ...int) (values []*item, err error) {
	for _, key := range keys {
		if err := r.call(ctx, readCall, r.deadline(), func(ctx context.Context) error {
			began := oracle.Now()
			value, err := get(ctx, key)
			if err == nil {
				r.testify(w, key, value, began)
				values = append(values, value)
			}
			return err
		}); err != nil {
			return nil, err
		}
	}
	return values, nil
}

func (r actorReader) testify(w *oracle.Reader, key int, value *item, began oracle.Instant) {
	var rule oracle.Rule
	switch {
	case value == nil:
		rule = w.Missing(r.offset+key, began, oracle.Now())
	case value.Key != key:
		rule = oracle.ForeignValue
	default:
		rule = w.Value(r.offset+key, value.Version, began, oracle.Now(), oracle.Unknown)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if rule != oracle.Kept && r.stale == "" {
		r.stale = fmt.Sprintf("a read of %q breaks the oracle's rule %q", r.readPrefix()+r.drill.keyName(key), rule)
	}
}

// check looks whether L1 answers and the health is clean. A plain client only has to answer.
func (r actorReader) check(ctx context.Context) {
	var err error
	if r.subject.get != nil && !r.unrouted.Load() {
		err = r.readStill(ctx)
	}
	if r.subject.health != nil {
		if unhealthy := r.subject.health(); unhealthy != nil {
			err = unhealthy
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.streak.checks++; err != nil {
		r.streak = streak{since: time.Now(), broken: err.Error()}
	}
}

func (r actorReader) readStill(ctx context.Context) error {
	s := r.subject
	var hits uint64
	if s.hits != nil {
		hits = s.hits()
	}
	began := oracle.Now()
	values, err := r.read(ctx, r.bounded, s.get, numbers(hotKeys, stillKeys)...)
	if err != nil || r.client.plain == "" {
		return err
	}
	if s.hits != nil && s.hits() < hits+stillKeys || s.hits == nil && slices.ContainsFunc(values, func(i *item) bool { return i == nil || i.Made >= began }) {
		return errors.New("L1 does not answer")
	}
	return nil
}

// streakLength is how long a client must work fully to count as working.
const streakLength = 2 * time.Second

// working reports whether the client works fully, and returns its streak.
func (a *actor) working() (streak, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.streak
	hasWritten := func(times int) bool { return s.writes >= times || a.onlyHits.Load() }
	if a.drill.untimed { // a stall of the machine makes a heartbeat late, which ends any streak
		return s, s.checks >= 1 && hasWritten(2)
	}
	return s, s.checks >= 4 && hasWritten(8) && time.Since(s.since) >= streakLength
}
