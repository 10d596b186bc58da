package flight

import (
	"context"
	"slices"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/inflight"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
)

// await parks a flight on a new goroutine until another load of its key ends. That is the load running in this process
// or, if running is nil, the load that holds the lease in Redis. The flight then takes that load's result if it may,
// and otherwise fetches or loads the key again.
func (d *Driver) await(f *Flight, running *miss.Claim) {
	one := []*Flight{f}
	if !d.plan.Waits() {
		d.end(f, miss.Outcome{}) // a refresh does not wait, because the other load renews the item
		return
	}
	f.waited = true
	d.queue.parked.add()
	d.detach(one, func(ctx context.Context) {
		defer d.queue.parked.done()
		switch {
		case running != nil:
			f.followed = true
			ctx, span := d.Telemetry.StartFollow(ctx, d.Keys.Cache, telemetry.ScopeProcess, d.dependOn(f, running))
			span.End(background.Wait(ctx, running.Done))
		case d.skipLoad(ctx, f):
			return
		case !d.awaitLease(ctx, f):
			d.resolve(ctx, one)
			return
		}
		f.supersedes = d.supersedes(f)
		switch {
		case d.takeShared(f):
		case f.supersedes != nil:
			d.enqueue(one)
		default:
			d.refetch(ctx, f)
			d.resolve(ctx, one)
		}
	})
}

// A loadWait is a flight whose key another flight of this process is loading.
type loadWait struct {
	flight  *Flight
	running *miss.Claim
}

// awaitLoads parks flights until the running loads of their keys end.
func (d *Driver) awaitLoads(waits []loadWait) {
	if !d.plan.Rules.ExtraLoad {
		for _, w := range waits {
			d.await(w.flight, w.running)
		}
		return
	}
	byCall := make(map[*inflight.Flight][]loadWait)
	for _, w := range waits {
		call := w.running.Result.Call
		byCall[call] = append(byCall[call], w)
	}
	for _, ofCall := range byCall {
		d.awaitHedge(ofCall)
	}
}

// awaitHedge is await for the hedged flights that wait for one loader call. They share a goroutine, because that call's
// loads end together, and no fetch follows.
func (d *Driver) awaitHedge(waits []loadWait) {
	flights := lists.Map(waits, func(w loadWait) *Flight { return w.flight })
	for _, w := range waits {
		w.flight.waited, w.flight.followed = true, true
		d.dependOn(w.flight, w.running)
	}
	d.queue.parked.add()
	d.detach(flights, func(ctx context.Context) {
		defer d.queue.parked.done()
		ctx, span := d.Telemetry.StartFollow(ctx, d.Keys.Cache, telemetry.ScopeProcess, waits[0].running.Span)
		var err error
		for _, w := range waits {
			err = background.Wait(ctx, w.running.Done)
		}
		span.End(err)
		d.enqueue(slices.DeleteFunc(slices.Clone(flights), d.takeShared))
	})
}

// dependOn records that a flight waits for a load of this process, for the flight's readers and for deadlock detection.
// It returns that load's trace span.
func (d *Driver) dependOn(f *Flight, running *miss.Claim) trace.SpanContext {
	if f.awaited.Load() == nil && !d.plan.Rules.ExtraLoad {
		d.plan.Count(&d.Counts.Coalesced)
	}
	owner := running.Result.Status
	load := owner.Get()
	beganBefore := load.State == miss.Leasing || load.State == miss.Queued
	f.noteLease(running)
	sawLease := f.FoundLeaseOf(running)
	f.Status.Set(miss.Progress{State: miss.AwaitingLoad, Owner: owner, RecentEnough: beganBefore || sawLease})
	f.awaited.Store(running)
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
func (d *Driver) awaitLease(ctx context.Context, f *Flight) (waited bool) {
	pushed, release := d.Board.Waiters.Add(f.Key)
	defer release()
	running := d.Board.Loads.Running(f.Key)
	f.noteLease(running) // a write may end the lease before the next fetch
	if f.Reply.State != l2.Leased || f.Reply.TTL == 0 || f.From.Primary != nil || !f.Token.Current() {
		d.refetch(ctx, f)
	}
	full, reply := d.Keys.Full(f.ItemKey), f.Reply
	if !d.fetcher.WaitsFor(&f.Fetch) {
		return false
	}
	f.Leases.Begin(reply.Data, localcache.Now())
	if !l2.IsWriteMarker(reply.Data) {
		f.followed = true
	}
	var done <-chan struct{}
	scope, leader := telemetry.ScopeFleet, telemetry.Leader(l2.LeaseTrace(reply.Data))
	if running == nil {
		d.plan.Count(&d.Counts.LeaseWaits)
	} else {
		scope, leader, done = telemetry.ScopeProcess, d.dependOn(f, running), running.Done
	}
	ctx, span := d.Telemetry.StartFollow(ctx, d.Keys.Cache, scope, leader)
	defer func() { span.End(background.Cause(ctx)) }()
	limit := d.LeaseTTL()
	if reply.TTL != l2.NoExpiry {
		limit = min(limit, reply.TTL+time.Millisecond)
	} else if d.deleteEndlessLease(ctx, full, reply.Data) {
		return true
	}
	poll := time.After(d.Pushes.PollInterval(full, d.plan.Began, limit))
	for {
		var recheck localcache.Instant
		if running == nil {
			recheck = d.watchHolder(ctx, f)
		}
		select {
		case <-miss.TimerAt(recheck):
			continue
		case <-pushed:
			tooMany := f.Leases.CountPush()
			if tooMany && f.From.Capabilities().RegistersKeys {
				_ = background.Pause(ctx, fetch.CrowdedPause) // the next fetch reports the end of ctx
			}
			// This process's load is storing its result, which has probably caused the invalidation. Wait for that
			// result, which saves a fetch.
			if running != nil && running.Result.Status.Get().State == miss.Storing {
				_ = background.Wait(ctx, done) // the next fetch reports the end of ctx
			}
		case <-done:
		case <-ctx.Done():
		case <-poll:
		}
		return true
	}
}

// deleteEndlessLease deletes a marker without a TTL, and reports whether it did. Every real lease has a TTL, and
// nothing else would ever remove such a marker.
func (d *Driver) deleteEndlessLease(ctx context.Context, key string, marker []byte) bool {
	deleted, _ := d.Leases.Replace(ctx, key, string(marker), nil, 0) // after an error, the flight waits
	return deleted
}
