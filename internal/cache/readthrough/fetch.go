package readthrough

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/readonly"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// fetch asks Redis for the flights' keys. It ends the flights that Redis answers, and queues the others for the loader.
// Almost every miss ends here, on the caller's goroutine.
func (d *driver) fetch(ctx context.Context, flights []*flight) {
	if !d.plan.batch && d.mayPredictMiss(flights[0]) && d.Node.MissPredictor.Take(flights[0].Key) {
		d.leaseWithoutFetch(flights[0])
		return
	}
	if d.plan.knownMiss && !slices.ContainsFunc(flights, d.needsFetch) {
		d.leaseKnownMisses(flights)
		return
	}
	asking := d.registering(d.limitFetch(ctx), flights, false)
	d.resolve(ctx, flights, d.ask(asking, flights, !d.plan.batch))
}

// limitFetch shortens the timeout of a fetch by the time that the read has already waited for a fence in vain, by at
// most half.
func (d *driver) limitFetch(ctx context.Context) context.Context {
	if d.plan.unfenced == 0 {
		return ctx
	}
	timeout := d.Node.RemoteTimeout
	return send.WithTimeLimit(ctx, timeout-min(d.plan.unfenced, timeout/2))
}

// leaseWithoutFetch skips the fetch of a key that is probably missing, which saves a reload one round trip. The round
// trip that takes the lease reads the key too, in case the guess is wrong. inflight.MissPredictor has the figures.
func (d *driver) leaseWithoutFetch(f *flight) {
	f.Data.reply, f.Data.step, f.Data.predictedMiss = l2.Reply{State: l2.Missing}, takeLease, true
	d.enqueue([]*flight{f})
}

// mayPredictMiss reports whether a flight may skip its fetch, because a wrong guess would do no harm. After a wrong
// guess, the value in Redis must still answer the read at once. So nothing may be known that would delay or refuse the
// lease. Also, the reply must need no check of the server's role, and must replace no entry of L1.
func (d *driver) mayPredictMiss(f *flight) bool {
	fs := &f.Data
	if fs.from.Capabilities().RegistersKeys {
		return false // per-key tracking would not track the key, and the guess needs every invalidation
	}
	if d.plan.noMarkers { // without a lease, no command would reveal a wrong guess
		return false
	}
	return d.plan.lease == toFill && d.plan.loads() && d.Limiter.Max == 0 && f.Confirmed && !fs.replaces && d.Node.Remote.Healthy(fs.from) &&
		d.Registry == nil && (d.FailSafe == nil || d.FailSafe.Peek(f.Key).Backoff == nil) && d.loads.Running(f.Key) == nil
}

// leaseKnownMisses skips the fetch of keys that Redis lacked a moment ago, which saves a round trip. A flight that then
// gets no lease fetches its key after all.
func (d *driver) leaseKnownMisses(flights []*flight) {
	for _, f := range flights {
		f.Data.reply, f.Data.step, f.Data.knownMiss = l2.Reply{State: l2.Missing}, takeLease, true
		d.count(&d.Counts.RemoteMisses)
	}
	d.enqueue(flights)
}

// needsFetch reports whether a flight must fetch its key although Redis lacked it a moment ago. It must if no lease may
// follow that would confirm the miss, or if L1 holds an older entry.
func (d *driver) needsFetch(f *flight) bool {
	leases := d.plan.lease == toFill && d.plan.loads() && d.Node.Remote.Healthy(f.Data.from)
	return !leases || f.Data.replaces
}

// refetch fetches a flight's key again from its primary, after the flight has waited for a lease or a load.
func (d *driver) refetch(ctx context.Context, f *flight) {
	f.Data.status.set(progress{state: fetching})
	f.Data.from, f.Data.predictedMiss, f.Data.knownMiss = d.owner(f.Data.key), false, false
	d.renew(f)
	flights := []*flight{f}
	d.ask(d.registering(ctx, flights, true), flights, true)
}

// renew gives a flight a new permission to fill L1 (Token), if an invalidation has ended the old one during a wait. The
// flight then counts as begun now, which makes the results of earlier loads too old for it. So renew does nothing while
// a load of this process, or that load's result in L1, may still answer the flight.
func (d *driver) renew(f *flight) {
	fs := &f.Data
	if !d.plan.shared || d.Node.NoRedis || f.Token.Current() || !f.Token.Of(fs.from.Shard) || d.loads.Running(f.Key) != nil {
		return
	}
	if _, held := d.View.FilledAt(f.Key); !held && d.flights.Renew(f, fs.from) {
		fs.beganAt, fs.maxTTL = d.clock.Load(), d.maxLocalTTL(fs.from)
	}
}

// ask sends the fetch, sets the reply of each flight, and reports whether the replies include TTLs. A single key comes
// with its TTL. For a batch, the TTLs cost more than the values, so a user's read usually returns without them: see
// keepLater. It waits for them if it must replace entries of L1 or refresh inside its call, and for Warm and derived
// values.
func (d *driver) ask(ctx context.Context, flights []*flight, single bool) (withTTLs bool) {
	if slices.ContainsFunc(flights, d.withoutRedis) {
		if flights = slices.DeleteFunc(slices.Clone(flights), d.withoutRedis); len(flights) == 0 {
			return true
		}
	}
	if err := d.awaitUndoneStores(ctx, flights); err != nil {
		for _, f := range flights {
			f.Data.reply = l2.Reply{State: l2.Unavailable, Err: err}
		}
		return true
	}
	remote, asking := d.Node.Remote, ctx
	if slices.ContainsFunc(flights, func(f *flight) bool { return !f.Confirmed }) {
		asking = conn.FromPrimary(ctx)
	}
	if single {
		fs := &flights[0].Data
		d.flights.Fetch(flights[0], func() string {
			fs.reply = remote.FetchFor(asking, fs.from, d.Keys.Full(fs.key))
			fs.noteRegistration(ctx)
			return fs.reply.Content()
		})
		return true
	}
	keys, from := d.addresses(flights)
	replies := remote.FetchManyFrom(asking, keys, from, &d.itemSize, &d.timeouts)
	for i, f := range flights {
		f.Data.reply = replies[i]
		f.Data.noteRegistration(ctx)
	}
	if d.plan.foreground && !d.plan.loads() && !d.plan.anyType {
		// MGET returns nil for a key that holds another type than string, so check the missing keys. A read with a
		// loader needs no check, because it fails to set its lease in such a key.
		err := remote.RefuseOtherTypes(ctx, keys, replies)
		for i, f := range flights {
			f.Data.reply = replies[i]
			f.Data.noteRegistration(ctx)
			if err != nil {
				f.Data.reply.Shard = nil // the check failed, so L1 must not cache a not-found result
			}
		}
	}
	replaces := slices.ContainsFunc(flights, func(f *flight) bool { return f.Data.replaces })
	mayRefresh := d.readerRefreshes() && d.refreshesInCall(d.borrow())
	withTTLs = !d.plan.foreground || d.plan.warms || d.plan.inputs != nil || replaces || mayRefresh
	if withTTLs {
		d.askTTLs(ctx, lists.Filter(flights, holdsResult))
	}
	return withTTLs
}

var errUnfindable = errors.New("the generations of the item's tags are unknown")

// withoutRedis reports whether a flight must not ask Redis. If so, it sets a reply that says why.
func (d *driver) withoutRedis(f *flight) bool {
	switch {
	case !d.plan.asksRedis, d.plan.hedged:
		f.Data.reply = l2.Reply{State: l2.NoRedis}
	case d.Registry != nil && !d.Registry.Findable(f.Data.key):
		f.Data.reply = l2.Reply{State: l2.Unavailable, Err: errUnfindable}
	default:
		return false
	}
	return true
}

func holdsResult(f *flight) bool {
	return f.Data.reply.State == l2.Held || f.Data.reply.State == l2.Negative
}

// askTTLs adds the keys' TTLs to the replies. A write between the value and its TTL does no harm, because the write's
// invalidation keeps the pair out of L1.
func (d *driver) askTTLs(ctx context.Context, flights []*flight) {
	if len(flights) == 0 {
		return
	}
	keys, from := d.addresses(flights)
	replies := lists.Map(flights, func(f *flight) l2.Reply { return f.Data.reply })
	d.Node.Remote.FetchTTLs(ctx, keys, from, replies)
	for i, f := range flights {
		f.Data.reply = replies[i]
	}
}

func (d *driver) addresses(flights []*flight) (keys []string, from []*servers.Server) {
	keys, from = make([]string, len(flights)), make([]*servers.Server, len(flights))
	for i, f := range flights {
		keys[i], from[i] = d.Keys.Full(f.Data.key), f.Data.from
	}
	return keys, from
}

// resolve ends the flights that Redis has answered, and queues the others for a load or a wait.
func (d *driver) resolve(ctx context.Context, flights []*flight, withTTLs bool) {
	var published, cutOff, open []*flight
	for _, f := range flights {
		o := d.interpret(ctx, &f.Data)
		switch final := f.Data.step == answer; {
		case final && (withTTLs || !d.plan.fillsL1 || !holdsResult(f)):
			d.examineFetched(f, &o)
			d.keepFetched(f, o)
			d.dropReplaced(f)
			d.end(f, o)
		case final:
			d.examineFetched(f, &o)
			o.withoutTTL = true
			d.publish(f, o)
			published = append(slices.Grow(published, len(flights)-len(published)), f)
		case f.Data.step == fetchAgain:
			f.Data.from = d.owner(f.Data.key)
			cutOff = append(cutOff, f)
		default:
			d.dropReplaced(f)
			open = append(open, f)
		}
	}
	if len(published) > 0 {
		d.keepLater(published)
	}
	if len(cutOff) > 0 {
		d.fetchLater(cutOff)
	}
	d.enqueue(open)
}

// fetchLater repeats a fetch in the background, after the deadline of the reader that sent it has passed. Other readers
// may have joined the flights, and that deadline must not fail them.
func (d *driver) fetchLater(flights []*flight) {
	d.joinReaders()
	d.detach(flights, func(ctx context.Context) {
		d.resolve(ctx, flights, d.ask(d.registering(ctx, flights, false), flights, len(flights) == 1))
	})
}

// keepLater fetches the TTLs of a batch in the background, and then stores its values in L1. The readers already have
// the values, and so save that round trip.
func (d *driver) keepLater(flights []*flight) {
	d.detach(flights, func(ctx context.Context) {
		wantsAll := d.plan.remembers || d.readerRefreshes() && !d.Extends
		wanted := lists.Filter(flights, func(f *flight) bool { return wantsAll || f.Token.Live() })
		d.askTTLs(ctx, wanted)
		for _, f := range wanted {
			d.keepFetched(f, f.Data.outcome)
		}
		for _, f := range flights {
			d.remove(f)
		}
	})
}

// interpret decodes a flight's reply and sets its next step. The returned outcome is valid if that step is answer. A
// value that does not decode or has expired counts as missing, so that a load replaces it.
func (d *driver) interpret(ctx context.Context, fs *flightState) (o outcome) {
	known := d.factsOf(fs)
	o.reply, o.followed = &fs.reply, fs.followed
	switch fs.reply.State {
	case l2.Held:
		o.value, o.expired, o.err = d.decode(ctx, fs)
		isDue := o.err == nil && d.plan.lease == toRefresh && d.due(fs.key, &fs.reply)
		if isDue {
			fs.previous = o.value
		}
		leftToReaders := o.err != nil && d.plan.lease == toRefresh
		known.usable = o.err == nil && !o.expired && !isDue || leftToReaders
	case l2.Negative:
		o.absent, o.err = true, errs.ErrNotFound
		d.count(&d.Counts.RemoteNegatives)
	case l2.Missing:
		o.err = errs.ErrNotFound
		d.count(&d.Counts.RemoteMisses)
	case l2.Refused:
		o.err, o.wrongType = fs.reply.Err, true
		d.count(&d.Counts.RemoteErrors)
	case l2.Unavailable:
		if send.Expired(ctx) {
			o.err = expired(ctx)
			known.cutOff, known.closed = true, errors.Is(o.err, errs.ErrClosed)
		} else {
			d.count(&d.Counts.RemoteErrors)
		}
	}
	fs.step = next(known)
	if fs.step == answer && o.err == nil && fs.reply.State != l2.Held {
		o.err = d.unanswered(&fs.reply)
	}
	return o
}

// decode returns the value in a flight's reply, and sets the flight's expiry settings. It returns an expired value too,
// which answers a read without a loader.
func (d *driver) decode(ctx context.Context, fs *flightState) (value erased.Value, expired bool, err error) {
	value, err = d.Codec.Decode(fs.reply.Data)
	if err != nil {
		d.countUndecoded(err)
		if d.plan.foreground || d.plan.lease == toUpdate {
			err = d.Codec.Report(ctx, fs.key, fs.reply.Data, err)
		}
		return erased.Value{}, false, err
	}
	fs.clipped = readonly.Clip(value)
	replacesExpired := d.plan.loads() && d.plan.lease != toRefresh // a refresh leaves expired values to readers
	if d.plan.fillsL1 || replacesExpired {
		fs.entry, expired = d.Expiry.OfFetched(fs.key, value)
	}
	if expired && replacesExpired {
		d.count(&d.Counts.RemoteMisses)
	} else {
		d.count(&d.Counts.RemoteHits)
	}
	return value, expired, nil
}

// unanswered returns the error for a read without a loader, if Redis has failed or was not asked.
func (d *driver) unanswered(reply *l2.Reply) error {
	if reply.State == l2.Unavailable {
		return d.Node.Unavailable(d.Keys.Cache, reply.Err)
	}
	return fmt.Errorf("%w: cache %q: Redis was not asked or did not know, nothing is in L1, and there is no loader",
		errs.ErrUnavailable, d.Keys.Cache)
}

// count increments a counter, unless the read is background work such as a refresh.
func (d *driver) count(counter *atomic.Uint64) {
	if d.plan.foreground {
		counter.Add(1)
	}
}

// countUndecoded counts a fetch whose value did not decode. A value of another Config.Version counts as a miss, and any
// other as an error.
func (d *driver) countUndecoded(err error) {
	if errs.Failure(err) == nil {
		d.count(&d.Counts.RemoteMisses)
	} else {
		d.count(&d.Counts.RemoteErrors)
	}
}

// refreshFetched starts a background refresh if a fetched value is already close to its expiry. Background reads start
// none, except in the cache of tag generations. A refresh that must run inside the call is left to appendFetched.
func (d *driver) refreshFetched(f *flight) {
	fs := &f.Data
	// The refill after a reconnect has no reader, but must extend the TTLs of tag generations too. With per-key
	// tracking, Redis remembers each node that has fetched a key until the key is written. Extending the TTL is such a
	// write, and keeps these records from piling up.
	wanted := d.readerRefreshes() || d.Extends
	if !wanted || !d.due(fs.key, &fs.reply) || !d.refreshes(d.plan.caller) {
		return
	}
	item := DueItem{fs.key, f.Key, d.refreshAt(fs.key, &fs.reply)}
	if d.refreshesInCall(d.borrow()) {
		fs.dueSince.Store(int64(item.Since))
	} else if d.Refresher.Claim(item) {
		d.Refresher.Schedule(d.borrow(), []DueItem{item}, d.plan.caller)
	}
}

// readerRefreshes reports whether this is a user's read that starts the refresh of a fetched item.
func (d *driver) readerRefreshes() bool {
	hasReader := d.plan.foreground && d.plan.origin == nil
	return hasReader && d.plan.fillsL1 && d.Refresher != nil && d.refreshes(d.plan.caller)
}
