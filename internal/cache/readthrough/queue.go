package readthrough

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
)

// MaxBatch is the most keys that one call of LoadMany gets, because databases limit the length of a key list.
const MaxBatch = 500

// A queue holds the flights of one read that wait for a loader call. A limited number of workers make these calls. A
// flight that waits for another load or a lease is parked, and occupies no worker. Another reader that needs a queued
// key takes its flight over, so that it does not wait for the whole batch.
type queue struct {
	long bool // the read has more keys than one loader call takes; never changes

	mu      sync.Mutex
	ready   []*flight
	workers int
	started bool // a worker has taken flights

	starting atomic.Int32 // workers that are about to look at the queue; the others are busy with a call
	parked   parked
}

// enqueue queues the flights that Redis did not answer for the loader. A flight that has found a lease waits for that
// lease instead.
func (r *read) enqueue(flights []*flight) {
	var ready []*flight
	for _, f := range flights {
		r.joinReaders()
		if f.Data.step == waitForLease {
			r.await(f, nil)
			continue
		}
		regroups := f.Data.waited && r.plan.loadsBatches()
		if regroups {
			r.queue.parked.returned.Store(true)
		}
		f.Data.status.set(progress{state: queued, regroups: regroups, loader: r})
		f.Data.queued.Store(true)
		if f.Data.stealable {
			f.Data.status.wake() // a reader that has joined the flight may now take it over: see steal
		}
		ready = append(ready, f)
	}
	if len(ready) > 0 {
		r.push(ready)
	}
}

// hurry starts the load of a queued flight at once, on an extra goroutine. A reader of that key then does not wait for
// the earlier keys of another reader's batch.
func (r *read) hurry(f *flight) {
	if f.Data.queued.CompareAndSwap(true, false) {
		one := []*flight{f}
		r.detach(one, func(ctx context.Context) { r.attempt(ctx, one) })
	}
}

// steal takes over a flight that waits in another read's queue, unless the flight waits there to be loaded together
// with the rest of its batch. The returned channel is closed when steal should be called again.
func (r *read) steal(f *flight) <-chan struct{} {
	p, changed := f.Data.status.watch()
	switch {
	case p.regroups, !f.Data.queued.Load():
	case r.serial():
		r.push([]*flight{f})
	default:
		r.hurry(f)
	}
	return changed
}

// push adds flights to the queue, and starts the workers that they need. A flight may be in the queues of several
// reads. The first worker that reaches it loads it.
func (r *read) push(flights []*flight) {
	r.joinReaders()
	q := &r.queue
	q.mu.Lock()
	q.ready = append(q.ready, flights...)
	calls := (len(q.ready) + r.batchSize() - 1) / r.batchSize()
	more := max(min(calls-int(q.starting.Load()), r.maxWorkers()-q.workers), 0)
	q.workers += more
	q.starting.Add(int32(more))
	q.mu.Unlock()
	for range more {
		if !r.spawn(r.work) {
			q.starting.Add(-1)
			for next, ok := r.next(); ok; next, ok = r.next() {
				r.fail(next, errs.ErrClosed)
			}
		}
	}
}

// abandoned reports whether the read's queued loads have lost their purpose, usually because the caller's context has
// ended. If fail-safe has answered the caller, or the read is background work, the loads are for later readers. They
// are then also abandoned when the cache closes.
func (r *read) abandoned() bool {
	unawaited := r.caller.left.Load() || r.plan.priority == inflight.Background
	return r.borrow().GaveUp() || unawaited && r.Scope.Err() != nil
}

// maxWorkers returns how many loader calls of the read may run at once. An abandoned read gets only one worker, and
// readers that still want one of its keys take that key over. Loads that may share the caller's transaction also run
// one at a time.
func (r *read) maxWorkers() int {
	if r.abandoned() || r.serial() {
		return 1
	}
	return background.MaxParallel
}

func (r *read) serial() bool { return r.plan.batch && r.borrow().Serial() }

func (r *read) batchSize() int {
	if r.plan.loadMany != nil {
		return MaxBatch
	}
	return 1
}

// fits reports whether a flight may join a loader call. All flights of a call must have the same time limit.
func (r *read) fits(f *flight, call []*flight) bool {
	return len(call) == 0 || len(call) < r.batchSize() && f.Data.probe.limit == call[0].Data.probe.limit
}

// next takes the flights for one loader call from the queue. If it reports false, the worker must exit.
//
// If a batch is abandoned, next drops the flights that no reader waits for. The batch's first loader call always runs,
// so that even callers with a very short deadline fill the cache.
func (r *read) next() (flights []*flight, ok bool) {
	q := &r.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	drops := r.plan.batch && q.started && r.abandoned()
	surplus := q.workers > r.maxWorkers()
	for ; !surplus && len(q.ready) > 0 && r.fits(q.ready[0], flights); q.ready = q.ready[1:] {
		switch f := q.ready[0]; {
		case !f.Data.queued.CompareAndSwap(true, false):
		case drops && !r.awaited(f):
			r.end(f, outcome{err: errDeclined})
		default:
			flights, q.started = append(flights, f), true
		}
	}
	if len(flights) == 0 {
		q.workers--
	}
	return flights, len(flights) > 0
}

func (r *read) work(ctx context.Context) {
	retired := false
	defer func() {
		if !retired { // the user's code has called runtime.Goexit, so start another worker
			r.queue.mu.Lock()
			r.queue.workers--
			r.queue.mu.Unlock()
			r.push(nil)
		}
	}()
	for {
		r.regroup(ctx)
		r.queue.starting.Add(-1)
		flights, ok := r.next()
		if !ok {
			break
		}
		r.guarded(flights, func() { r.attempt(ctx, flights) })
		r.queue.starting.Add(1)
		if r.plan.batch && r.plan.load != nil {
			r.push(nil) // more workers may start if the load has shown that it uses no transaction
		}
	}
	retired = true
}

// await parks a flight on a new goroutine until another load of its key ends. That is the load running in this process
// or, if running is nil, the load that holds the lease in Redis. The flight then takes that load's result if it may,
// and otherwise fetches or loads the key again.
func (r *read) await(f *flight, running *claim) {
	one := []*flight{f}
	if !r.plan.waits() {
		r.end(f, outcome{}) // a refresh does not wait, because the other load renews the item
		return
	}
	f.Data.waited = true
	r.queue.parked.add()
	r.detach(one, func(ctx context.Context) {
		defer r.queue.parked.done()
		switch {
		case running != nil:
			f.Data.followed = true
			ctx, span := r.Node.Telemetry.StartFollow(ctx, r.Keys.Cache, telemetry.ScopeProcess, r.dependOn(f, running))
			span.End(background.Wait(ctx, running.Done))
		case r.skipLoad(ctx, f):
			return
		case !r.awaitLease(ctx, f):
			r.resolve(ctx, one, true)
			return
		}
		f.Data.supersedes = r.supersedes(f)
		switch {
		case r.takeShared(f):
		case r.plan.hedged, f.Data.supersedes != nil:
			r.enqueue(one)
		default:
			r.refetch(ctx, f)
			r.resolve(ctx, one, true)
		}
	})
}

// dependOn records that a flight waits for a load of this process, for the flight's readers and for deadlock detection.
// It returns that load's trace span.
func (r *read) dependOn(f *flight, running *claim) trace.SpanContext {
	if f.Data.awaited == nil && !r.plan.hedged {
		r.count(&r.Counts.Coalesced)
	}
	owner := running.Result.status
	load := owner.get()
	beganBefore := load.state == leasing || load.state == queued
	sawLease := f.Data.reply.State == l2.Leased && string(f.Data.reply.Data) == load.marker
	f.Data.status.set(progress{state: awaitingLoad, owner: owner, entitled: beganBefore || sawLease})
	f.Data.awaited = running
	f.BlockOn(&running.Claim)
	return running.Span
}

// awaitLease waits until the key's lease may have ended: by an invalidation (a push), by its TTL, or by the end of the
// load in this process. It must not miss the push:
//
//  1. The flight's fetch finds a lease.
//  2. The lease's holder stores its value, and the push arrives.
//  3. The flight subscribes to the key's pushes, and sleeps until the lease's TTL ends.
//
// So awaitLease subscribes first. It then checks that no push has come since the fetch (the flight's token is current),
// or else fetches the key again. It reports false if that fetch found no lease to wait for.
func (r *read) awaitLease(ctx context.Context, f *flight) (waited bool) {
	pushed, release := r.waiters.Add(f.Key)
	defer release()
	running := r.loads.Running(f.Key)
	if fs := &f.Data; fs.reply.State != l2.Leased || fs.reply.TTL == 0 || fs.from.Primary != nil || !f.Token.Current() {
		r.refetch(ctx, f)
	}
	full, reply := r.Keys.Full(f.Data.key), f.Data.reply
	if !r.waitsFor(&f.Data) {
		return false
	}
	f.Data.leases.begin(reply.Data, localcache.Now())
	if !l2.IsWriteMarker(reply.Data) {
		f.Data.followed = true
	}
	var done <-chan struct{}
	scope, leader := telemetry.ScopeFleet, telemetry.Leader(l2.LeaseTrace(reply.Data))
	if running == nil {
		r.count(&r.Counts.LeaseWaits)
	} else {
		scope, leader, done = telemetry.ScopeProcess, r.dependOn(f, running), running.Done
	}
	ctx, span := r.Node.Telemetry.StartFollow(ctx, r.Keys.Cache, scope, leader)
	defer func() { span.End(background.Cause(ctx)) }()
	limit := r.LeaseTTL()
	if reply.TTL != l2.NoExpiry {
		limit = min(limit, reply.TTL+time.Millisecond)
	}
	poll := time.After(r.Node.Pushes.PollInterval(full, r.plan.Began, limit))
	for {
		var recheck localcache.Instant
		if running == nil {
			recheck = r.watchHolder(ctx, f)
		}
		select {
		case <-at(recheck):
			continue
		case <-pushed:
			tooMany := f.Data.leases.countPush()
			if tooMany && f.Data.from.Capabilities().RegistersKeys {
				_ = background.Pause(ctx, crowdedPause) // the next fetch reports the end of ctx
			}
			// This process's load is storing its result, which has probably caused the invalidation. Wait for that
			// result, which saves a fetch.
			if running != nil && running.Result.status.get().state == storing {
				_ = background.Wait(ctx, done) // the next fetch reports the end of ctx
			}
		case <-done:
		case <-ctx.Done():
		case <-poll:
			// Every real lease has a TTL. Nothing else would ever remove a marker without a TTL, so delete it.
			if reply.TTL == l2.NoExpiry {
				_, _ = r.Node.Remote.Leases.Replace(ctx, full, string(reply.Data), nil, 0)
			}
		}
		return true
	}
}

// watchHolder checks whether the node that holds the lease still sends keepalives. It publishes the answer in the
// flight's status, from which readers decide on a hedged load. It returns when to check again, or 0 for never.
func (r *read) watchHolder(ctx context.Context, f *flight) localcache.Instant {
	fs := &f.Data
	p := progress{state: awaitingLease}
	if l2.IsWriteMarker(fs.reply.Data) { // a write of the item is running, which no hedged load can replace
		fs.status.set(p)
		return 0
	}
	p.lease, p.leaseSince = fs.leases.lease, fs.leases.since
	holder := l2.HolderOf(r.Keys.Full(fs.key), fs.reply.Data)
	publish := func() {
		p.keys, p.unresponsive = holder.Keys, fs.leases.unresponsive
		p.dead = p.unresponsive && holder.Named()
		fs.status.set(p)
	}
	publish()
	var until localcache.Instant
	fs.leases.unresponsive, until = r.Node.Remote.Holders.Silent(ctx, holder, &fs.reply)
	publish()
	if until == localcache.Never {
		return 0
	}
	return until
}
