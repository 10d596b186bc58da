package telemetry

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.opentelemetry.io/otel/metric"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// ErrClosed is returned by [Telemetry.Observe] after [Telemetry.Close].
var ErrClosed = errs.Sentinel("telemetry: closed")

// Snapshot holds the values of a client's observable metrics at one instant. Counters count from the client's start and
// never decrease.
type Snapshot struct {
	Caches []CacheSnapshot // one for each cache; their names differ
	Links  []LinkSnapshot  // one for each tracked server

	Refusals    []Refusal // the operations that Redis servers currently refuse, without duplicates
	Undelivered Undelivered
	Source      Source

	// Store is the state of L1, which all caches of the client share.
	Store StoreSnapshot

	MemoryUsage int64 // bytes
	MemoryLimit int64 // bytes; 0 means no L1, and then the memory figures and Store are not reported
	Flushes     Flushes
}

// CacheSnapshot is the state of one cache.
type CacheSnapshot struct {
	Name                  string  // nearcache.cache
	Local, Remote, Source Results // nearcache.requests by nearcache.tier: L1, Redis, the loader
	Coalesced             Coalesced
	Verification          Verification

	Unstored    int64 // nearcache.load.unstored: loaded values that Redis did not store
	Undecodable int64 // nearcache.value.undecodable
	Oversized   int64 // nearcache.value.oversized
	FailSafe    int64 // nearcache.failsafe.served: reads answered with the last good value
	Abandoned   int64 // nearcache.load.abandoned: loader calls that outlasted their timeout
	Stuck       int64 // nearcache.load.stuck: abandoned loader calls that still run
	Shed        int64 // nearcache.load.shed: loader calls that were cancelled for lack of a reader
	Queued      int64 // nearcache.load.queue.length: loader calls or computations that wait for their limit
	Shadow      Shadow
}

// Results counts the requests to one tier (L1, Redis or the loader) by nearcache.result.
type Results struct {
	Hit      int64 // the tier had a usable value
	Miss     int64 // the tier had no usable value
	Stale    int64 // an outdated value was served, because an option allows that
	Negative int64 // the tier had a not-found result
	Bypass   int64 // the read skipped the tier
	Error    int64 // the tier failed
}

// StoreSnapshot is the state of L1.
type StoreSnapshot struct {
	Items         int64         // nearcache.item.count
	Evictions     Evictions     // nearcache.evictions
	Invalidations Invalidations // nearcache.invalidations
	FillsRejected FillsRejected // nearcache.fills.rejected
}

// Evictions counts entries by why they left L1 (nearcache.reason).
type Evictions struct {
	Capacity int64 // evicted to stay within MaxBytes
	Expired  int64
	Rejected int64 // dropped soon after the fill, because L1's admission policy preferred the existing entries
}

// Invalidations counts invalidations of single keys by where they came from (nearcache.source).
type Invalidations struct {
	Tracking  Effects // sent by Redis on the tracking connection
	Broadcast Effects // a message on the bus
	Local     Effects // this node's own writes
}

// Effects counts invalidations by whether L1 held the key (nearcache.effect).
type Effects struct {
	Evicted int64 // L1 held the key, and removed it
	Absent  int64 // L1 did not hold the key
}

// FillsRejected counts the values that were fetched but not stored in L1, by nearcache.reason.
type FillsRejected struct {
	Invalidated int64 // the key was invalidated during the fetch
	Epoch       int64 // the tracking connection was lost, or L1 was cleared, during the fetch
	Capacity    int64 // the value was too large for L1
}

// Flushes counts how often L1 was cleared, by nearcache.reason.
type Flushes struct {
	Reconnect int64 // a tracking connection was lost
	Overflow  int64 // one invalidation message named too many keys
	FlushAll  int64 // Redis ran FLUSHALL or FLUSHDB
	Topology  int64 // cluster slots moved, or a primary changed
	Manual    int64 // the program cleared L1
	Gap       int64 // messages of the bus were lost, or not understood
}

// Coalesced counts the requests that waited for another request's load instead of loading, by nearcache.scope.
type Coalesced struct {
	Process int64
	Fleet   int64
}

// Verification counts sampled answers of L1 by what a comparison with Redis found (nearcache.result).
type Verification struct {
	Enabled    bool  // sampling is on; if false, the counts are not reported
	Coherent   int64 // L1 agreed with Redis
	Wrong      int64 // L1 served a value that should have been invalidated
	Unresolved int64 // not compared: the entry had left L1, or Redis did not answer
	Skipped    int64 // not compared, because of Verify.MaxPerSecond
}

// Shadow counts sampled answers of L1 by the result of comparing them with a new call of the loader (nearcache.result).
type Shadow struct {
	Enabled    bool  // sampling is on; if false, the counts are not reported
	Same       int64 // L1 agreed with the loader
	Different  int64 // the loader returned another value, as after a database write without an invalidation
	Unresolved int64
	Skipped    int64
}

// Refusal is a kind of operation that a Redis server currently refuses, such as writes when it is out of memory
// (nearcache.refusals).
type Refusal struct {
	Server    Server
	Reason    string // nearcache.reason
	Operation string // nearcache.operation: read, write or connect
}

// Undelivered describes the pending invalidations: those that Redis has not accepted yet, and that the client retries.
type Undelivered struct {
	Waiting int64         // nearcache.undelivered.count
	Age     time.Duration // nearcache.undelivered.age: since the queue was last empty, or 0
	Lost    int64         // nearcache.undelivered.lost: dropped because too many were pending

	Repeated int64 // nearcache.undelivered.repeated: acknowledged, and queued again after a failover or a restart
}

// Source is the state of the relays, which turn a database's changes into invalidations (see package source).
type Source struct {
	Relays    int64         // the number of running relays; if 0, the other fields are not reported
	Age       time.Duration // nearcache.source.age: of the oldest change that no relay has delivered, or 0
	Failures  int64         // nearcache.source.failures: failed attempts to deliver changes
	Unclaimed int64         // nearcache.source.unclaimed: changes of keys that belong to no known cache
	Problems  int64         // nearcache.source.problems: such as watched tables with missing triggers
}

// LinkSnapshot is the state of one tracking connection, or of the subscription to a bus.
type LinkSnapshot struct {
	Server     Server
	Replica    bool   // the node tracks a replica instead of its primary (nearcache.role)
	Bus        bool   // this is a bus subscription (nearcache.role); Staleness is how long it has been down
	Mode       string // how L1 stays coherent: tracking, broadcast, ttl or off; not reported if empty
	Reconnects int64
	Staleness  time.Duration // time since L1 was last known to be current; negative (not reported) if it never was
}

// Observe registers read, which fills a snapshot at each metric collection. The snapshot is empty, but its slices keep
// their capacity from earlier calls, so append to them. read runs on a goroutine of the SDK, and never concurrently
// with itself. It must not block, and must not call Observe, unregister or [Telemetry.Close].
//
// unregister removes the callback, and waits for a running call of read. It is idempotent. [Telemetry.Close]
// unregisters all remaining callbacks. Several callbacks may be registered if they report different series.
func (t *Telemetry) Observe(read func(*Snapshot)) (unregister func() error, err error) {
	o := &observer{telemetry: t, read: read, series: make(map[labels][]metric.ObserveOption)}
	o.registration, err = t.meter.RegisterCallback(o.collect, t.instruments.observable...)
	if err != nil {
		return nil, fmt.Errorf("telemetry: register the client's callback: %w", err)
	}

	t.mu.Lock()
	closed := t.observers == nil
	if !closed {
		t.observers[o] = struct{}{}
	}
	t.mu.Unlock()
	if closed {
		return nil, errors.Join(ErrClosed, o.stop())
	}

	return func() error {
		t.mu.Lock()
		delete(t.observers, o)
		t.mu.Unlock()
		return o.stop()
	}, nil
}

// An observer is one callback that Observe has registered with the OpenTelemetry SDK.
type observer struct {
	telemetry    *Telemetry
	registration metric.Registration

	mu       sync.Mutex // several metric readers (exporters) may collect at the same time
	read     func(*Snapshot)
	snapshot Snapshot
	series   map[labels][]metric.ObserveOption
}

func (o *observer) stop() error {
	o.mu.Lock()
	stopped := o.read == nil
	o.read = nil
	o.mu.Unlock()
	if stopped {
		return nil
	}
	// Unregister must run without o.mu, or this would deadlock:
	//  1. A collection takes the SDK's lock, and calls collect, which waits for o.mu.
	//  2. stop holds o.mu, and Unregister waits for the SDK's lock.
	return o.registration.Unregister()
}

func (o *observer) collect(_ context.Context, to metric.Observer) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.read == nil {
		return nil
	}
	s := &o.snapshot
	*s = Snapshot{Caches: s.Caches[:0], Links: s.Links[:0], Refusals: s.Refusals[:0]}
	o.read(s)
	o.report(to, s)
	return nil
}
