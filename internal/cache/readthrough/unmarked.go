package readthrough

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// With Config.NoMarkers, every load is one without a lease: see unstored.go. It then stores its value if the key is still empty.
//
// The deletion of an empty key causes no push, so a node cannot know that another node has outdated its load. It does
// know of its own writes, and of its readers' bounds. Two rules keep read-your-writes and Fresh:
//
//   - A write of this node prevents the store. If the store is already on its way, it is undone, and fetches wait for that.
//   - A read with a bound that has found the key empty takes no value from an earlier load of this node. It loads again.

// errNoMarkers is why an attempt that may store its result has no lease.
var errNoMarkers = errors.New("the cache writes no markers")

// unmarked reports whether the attempt stores its result without a lease.
func (a *attempt) unmarked() bool { return errors.Is(a.refusal, errNoMarkers) }

// A creation is a value that a load has stored without a lease.
type creation struct {
	data  []byte
	began localcache.Instant // of the load
}

// forgoLeases is the stage lease of a plan with noMarkers.
func (r *read) forgoLeases(attempts []*attempt) {
	for _, a := range attempts {
		switch {
		case a.Data.step == loadWithoutLease:
			a.refusal = cmp.Or(a.Data.reply.Err, errLeased)
		case r.plan.lease == toFill:
			a.refusal = cmp.Or(r.Node.Remote.AllowWrites(r.Keys.Prefix, a.Data.key), errNoMarkers)
		}
	}
}

// storeUnmarked stores the results of a load that began at the given instant. L1 keeps the others as during an outage.
func (r *read) storeUnmarked(ctx context.Context, attempts []*attempt, began localcache.Instant) {
	var creating, superseding []*attempt
	for _, a := range attempts {
		earlier := a.Data.supersedes
		switch {
		case !a.result.ok:
		case a.Data.status.overwritten.Load():
			r.noteUnstored(a.Key, nil)
		case earlier != nil && (a.absent || !bytes.Equal(earlier.data, a.result.data)):
			superseding = append(superseding, a)
		case a.absent:
			r.keepUnstored(a, a.result.entry, began)
		case earlier == nil && !a.result.entry.NoStore:
			creating = append(creating, a)
		}
	}
	r.sendUnmarked(ctx, creating, began, r.Node.Remote.Leases.CreateEach)
	r.sendUnmarked(ctx, superseding, began, r.replaceAndAnnounce)
}

func (r *read) sendUnmarked(
	ctx context.Context, attempts []*attempt, began localcache.Instant, send func(context.Context, []l2.Replacement),
) {
	if len(attempts) == 0 {
		return
	}
	stores := lists.Map(attempts, r.unmarkedStore)
	pushed, release := r.waiters.Add(attempts[0].Key)
	defer release()
	send(ctx, stores)
	if len(stores) == 1 && stores[0].Replaced {
		r.awaitOwnPush(stores[0].Key, pushed)
	}
	var outdated []l2.Replacement
	for i, a := range attempts {
		s := stores[i]
		switch {
		case a.Data.status.overwritten.Load() && s.Err != nil: // Redis may have executed the command
			r.Node.Remote.QueueDelete(s.Key)
		case a.Data.status.overwritten.Load() && s.Replaced:
			outdated = append(outdated, l2.Replacement{Key: s.Key, Expected: string(s.Data)})
		case s.Replaced:
			a.stored = true
			if s.TTL > 0 {
				a.claim.Result.created = &creation{data: s.Data, began: began}
			}
			r.Node.Invalidate(s.Key, localcache.Local)
			continue
		default:
			r.keepUnstored(a, a.result.entry, began)
		}
		r.Node.MissPredictor.ExcludeFromStats(a.Key, inflight.NoInvalidations)
		r.noteUnstored(a.Key, s.Err)
	}
	r.undoStores(ctx, outdated)
}

// unmarkedStore returns the command for a result. An absence only deletes the value that it supersedes.
func (r *read) unmarkedStore(a *attempt) l2.Replacement {
	s := l2.Replacement{Key: r.Keys.Full(a.Data.key)}
	if earlier := a.Data.supersedes; earlier != nil {
		s.Expected = string(earlier.data)
	}
	if !a.absent {
		s.Data, s.TTL = r.remoteForm(a, &l2.Reply{State: l2.Missing})
	}
	r.Node.MissPredictor.ExcludeFromStats(a.Key, inflight.RefreshInvalidations)
	return s
}

// undoStores deletes values that may have reached Redis after a write of this node.
func (r *read) undoStores(ctx context.Context, deletions []l2.Replacement) {
	if len(deletions) == 0 {
		return
	}
	r.replaceAndAnnounce(ctx, deletions)
	for _, d := range deletions {
		if d.Err != nil {
			r.Node.Remote.QueueDelete(d.Key)
		}
		r.Node.Invalidate(d.Key, localcache.Local)
	}
}

// replaceAndAnnounce replaces values that other nodes may already hold.
func (r *read) replaceAndAnnounce(ctx context.Context, replacements []l2.Replacement) {
	r.Node.Remote.Leases.ReplaceMany(ctx, replacements)
	keys := lists.Map(replacements, func(p l2.Replacement) string { return p.Key })
	_ = r.Node.Remote.Announce(ctx, keys) // it is queued after a failure
}

// markOverwritten tells a running load that this node has written its key. The load may be nil.
func markOverwritten(load *claim) {
	if load != nil {
		load.Result.status.overwritten.Store(true)
	}
}

// awaitUndoneStores precedes a fetch. A load that is not yet storing will see the write, and needs no wait.
func (r *read) awaitUndoneStores(ctx context.Context, flights []*flight) error {
	if !r.NoMarkers {
		return nil
	}
	for _, f := range flights {
		load := r.loads.Running(f.Key)
		if load == nil || !load.Result.status.overwritten.Load() || load.Result.status.get().state != storing {
			continue
		}
		if err := background.Wait(ctx, load.Done); err != nil {
			return err
		}
	}
	return nil
}

// supersedes returns the value that a flight must not fetch: that of the load for which it has waited, if the read's own bound
// or a fence is later than the start of that load. A plain read takes the value, or each slow load would run twice.
func (r *read) supersedes(f *flight) *creation {
	fs := &f.Data
	if !r.plan.noMarkers || r.plan.lease != toFill || fs.reply.State != l2.Missing || fs.awaited == nil {
		return nil
	}
	select {
	case <-fs.awaited.Done:
	default:
		return nil
	}
	needed := r.owner(fs.key).LastFence()
	if r.plan.Bounded {
		needed = max(needed, r.plan.NotBefore)
	}
	if created := fs.awaited.Result.created; created != nil && created.began < needed {
		return created
	}
	return nil
}

// unmarkedReply returns what the writer of an update must find in the key. After a write of this node that is a lease
// which was never set, so the update starts over.
func unmarkedReply(a *attempt) *l2.Reply {
	if a.Data.status.overwritten.Load() {
		return &l2.Reply{State: l2.Leased, Data: []byte(l2.NewLease(""))}
	}
	return new(a.Data.reply)
}

// holdsUnstored reports whether L1 serves the result of a load without a lease to readers with a wider bound.
func (p *Pipeline) holdsUnstored(k localcache.Key) bool {
	found, info, ok := p.View.PeekValue(k)
	return ok && found.Unstored && info.State == localcache.Servable
}
