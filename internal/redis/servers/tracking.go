package servers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// An InvalidationSource reports which keys change: a tracker, a followed replica, or the bus.
type InvalidationSource interface {
	Fence(context.Context) error // always fails if the source cannot prove that nothing is in flight
	Status() tracking.Status
	Close(context.Context) error
}

// A doubtable source can be dropped on outside evidence that it misses writes.
type doubtable interface {
	InvalidationSource
	Doubt(epoch uint64, evidence error)
}

// Tracking connects a server's shard to its source of invalidations. This file opens and closes the source, and
// tracking_events.go handles what the source reports.
type Tracking struct {
	pool     *Pool
	server   *Server
	mode     *modeState
	replicas *replicaSelector
	canary   *canary

	own         atomic.Pointer[InvalidationSource] // the server's own; a followed replica takes precedence
	opening     sync.Mutex                         // serializes reopen
	slots       atomic.Pointer[topology.SlotSet]   // the stable ones, as last reported on the own connection
	probes      testWrites
	switchUntil atomic.Int64              // see Switching
	checked     atomic.Pointer[time.Time] // on a bus: when the last answered check was sent

	mu      sync.Mutex
	failure error     // why there is no source; on a bus, why the server does not answer
	since   time.Time // of the failure
	peer    string    // see Server.Peer
}

// SetSource gives the server its own source.
func (t *Tracking) SetSource(source InvalidationSource) { t.own.Store(&source) }

// source returns the current source, or nil.
func (t *Tracking) source() InvalidationSource {
	if r := t.replicas.followed.Load(); r != nil {
		return replicaSource{r}
	}
	return t.ownSource()
}

// ownSource returns the server's own source, or nil.
func (t *Tracking) ownSource() InvalidationSource {
	if own := t.own.Load(); own != nil {
		return *own
	}
	return nil
}

// dropOwnSource closes and forgets the server's own source, which must exist.
func (t *Tracking) dropOwnSource(ctx context.Context) {
	own := *t.own.Swap(nil)
	ctx, cancel := context.WithTimeout(ctx, t.pool.RemoteTimeout) // the user's dialer may hang
	defer cancel()
	_ = own.Close(ctx)
}

// Status returns the state of the source, or why there is none.
func (t *Tracking) Status() tracking.Status {
	if source := t.source(); source != nil {
		status := source.Status()
		if t.server.MayFollowReplica() { // its connections belong to several trackers
			connection, _ := t.mode.connection()
			status.Reconnects = max(connection, 1) - 1
		}
		return status
	}
	since, failure := t.lastFailure()
	return tracking.Status{Server: tracking.Server{Address: t.server.Node.Address}, Since: since, LastError: failure}
}

// fail records and returns why there is no source.
func (t *Tracking) fail(err error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failure = err
	return err
}

func (t *Tracking) lastFailure() (since time.Time, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.since, t.failure
}

func (t *Tracking) setFailure(since time.Time, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since, t.failure = since, why
}

// replicaLeft records why the followed replica is no longer the source.
func (t *Tracking) replicaLeft(why error) {
	t.setFailure(time.Now(), fmt.Errorf("%w: %w", tracking.ErrLinkDown, why))
}

// recordCheck takes the result of the periodic check of a server on a bus.
func (t *Tracking) recordCheck(sent time.Time, err error) {
	since, earlier := t.unanswered()
	if earlier == nil {
		since = time.Now()
	}
	if err == nil {
		t.checked.Store(&sent)
	}
	t.setFailure(since, err)
}

// unanswered returns why and since when a server on a bus fails its checks or its dials.
func (t *Tracking) unanswered() (since time.Time, why error) {
	since, why = t.lastFailure()
	pinned := t.server.pinned
	if dial := pinned.DialFailure(); why == nil && dial != nil {
		return pinned.FailingSince(), dial
	}
	return since, why
}

// lastAnswered returns when the last answered heartbeat or check was sent, and how often they are sent.
func (t *Tracking) lastAnswered() (sent time.Time, interval time.Duration) {
	if checked := t.checked.Load(); checked != nil {
		return *checked, retryInterval
	}
	return t.Status().Answered, t.pool.Heartbeat
}

// Switching reports whether Pool.Retrack has closed a healthy connection, and the next one is still expected.
// That is no outage.
func (t *Tracking) Switching() bool { return int64(localcache.Now()) < t.switchUntil.Load() }

// options returns the options that the connections to primaries and replicas share.
func (t *Tracking) options(redis rueidis.ClientOption, handler tracking.Handler) tracking.Options {
	p := t.pool
	options := tracking.Options{
		Redis: redis, Prefixes: t.prefixes(), Handler: handler, Replica: t.server.Primary != nil,
		Heartbeat: p.Heartbeat, Deadline: p.trackingTimeout(), MaxBackoff: p.maxBackoff(), Logger: p.Logger,
	}
	if slices.Contains(options.Prefixes, "") { // nearcache.AllKeys
		options.Prefixes, options.All = nil, true
	}
	return options
}

// open connects to a primary. With Degrade, a server that refuses tracking is degraded.
func (t *Tracking) open(ctx context.Context) error {
	s := t.server
	options := t.options(reportingPeer(s.pinned.TrackingOption(), t.setPeer), t)
	options.Node = s.Node.ID
	if s.inCluster() {
		options.Topology = s.pool.watch.report
	}
	switch {
	case s.Capabilities().RegistersKeys: // registrations end with their connection, so no epoch resumes
		options.Handler = keyHandler{t}
	case s.pool.readsReplicas():
		options.Position = s.replicas.onPrimaryPosition
	case !s.MayFollowReplica(): // a fleet that follows replicas is too large to poll the primary's change counter
		options.Resumed = t.Resumed
	}
	tracker, err := tracking.Open(ctx, options)
	if err != nil {
		if s.pool.Degrade && errors.Is(err, tracking.ErrNoTracking) {
			t.degrade(ctx, 0, err)
		}
		return t.fail(fmt.Errorf("nearcache: %w", err))
	}
	t.SetSource(tracker)
	t.retrack() // the prefixes may have changed meanwhile
	return nil
}

// reopen is open, unless there is a source.
func (t *Tracking) reopen(ctx context.Context) error {
	t.opening.Lock()
	defer t.opening.Unlock()
	if t.source() != nil {
		return nil
	}
	return t.open(ctx)
}

func (t *Tracking) close(ctx context.Context) error {
	if source := t.source(); source != nil {
		return source.Close(ctx)
	}
	return nil
}

// doubt drops the source, because the server may no longer be the right one.
func (t *Tracking) doubt(evidence error) {
	if r := t.replicas.followed.Load(); r != nil {
		t.replicas.requirePrimary() // also if the replica is lost meanwhile
		r.yieldToPrimary(evidence)
	} else if tracker, ok := t.source().(*tracking.Tracker); ok {
		if status := tracker.Status(); status.Live {
			tracker.Doubt(status.Epoch, evidence)
		}
	}
}

func (t *Tracking) lastPeer() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.peer
}

func (t *Tracking) setPeer(address string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.peer = address
}
