package readthrough

import (
	"context"
	"slices"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// Under per-key tracking, Redis keeps the registration of an absent key until somebody writes that key.
// So a fetch registers absent keys only if it expects to lease them, or its reader to create them. A flight that ends
// without a lease ends the registration instead. Other fetches leave absent keys out, and L1 reuses such an absence
// only within the bound.

// registering returns the context for a fetch. needsPush means that the flights may wait for a lease.
func (r *read) registering(ctx context.Context, flights []*flight, needsPush bool) context.Context {
	leases := r.plan.lease == toFill && r.plan.loads() && !r.plan.noMarkers
	switch {
	case !r.Node.Servers.Capabilities().RegistersKeys, r.Flags()&Untracked != 0:
		return ctx
	case (leases || r.plan.expected) && !slices.ContainsFunc(flights, r.skipsWrite):
		return send.Registering(ctx, send.AllKeys)
	case r.plan.fillsL1 || needsPush:
		return send.Registering(ctx, send.ExistingKeys)
	}
	return ctx
}

// skipsWrite reports whether it is known that no write will follow if the flight finds its key absent.
func (r *read) skipsWrite(f *flight) bool {
	backsOff := r.FailSafe != nil && r.FailSafe.Peek(f.Key).Backoff != nil
	return backsOff || f.Data.from.Send.Refusals.Refuses(send.Writes)
}

// noteRegistration records whether a flight's latest fetch may have left an absent key registered.
func (fs *flightState) noteRegistration(ctx context.Context) {
	switch {
	case !fs.from.Capabilities().RegistersKeys:
	case fs.reply.MayLeaveRegistration(ctx):
		fs.registeredAbsent.Store(true)
	case fs.reply.State == l2.Held, fs.reply.State == l2.Negative, fs.reply.State == l2.Leased:
		fs.registeredAbsent.Store(false)
	}
}

// endRegistration ends the registration of an absent key that the flight has not leased.
func (p *Pipeline) endRegistration(f *flight) {
	if f.Data.registeredAbsent.Swap(false) {
		p.Node.Remote.Registrations.End(p.Keys.Full(f.Data.key))
	}
}

// Outdated reports whether the record is an unregistered absence from before notBefore or the last fence.
// No push ends such a record, so the watermark does not vouch for it.
func (r *Record) Outdated(owner *servers.Server, notBefore localcache.Instant) bool {
	return r.Missing && r.Unstored && r.at < max(notBefore, owner.LastFence())
}
