package fetch

import (
	"context"
	"slices"

	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// With per-key tracking, a read registers its key in Redis's tracking table, even if the key is missing. Only a write
// of the key ends that registration, so reads of missing keys could fill the table.
//
// A fetch therefore registers missing keys only if it expects to write them: with a lease, or because its reader
// creates them. If a flight then sets no lease, it ends the registration itself. Other fetches register only existing
// keys. No push reports the creation of an unregistered key, so L1 caches its not-found result only within the
// staleness bound.

// withRegistration returns the context for a fetch. With per-key tracking, that context says whether Redis should track
// all the keys, or only those that exist. needsPush means that the flights may wait for a lease, and so need the
// invalidation at its end.
func (fr *Fetcher) withRegistration(ctx context.Context, fetches []*Fetch, needsPush bool) context.Context {
	switch {
	case !fr.Servers.Capabilities().RegistersKeys, fr.L1.Switches.Flags()&readpolicy.Untracked != 0:
		return ctx
	case (fr.plan.LeasesMissing() || fr.plan.Expected) && !slices.ContainsFunc(fetches, fr.skipsWrite):
		return send.Registering(ctx, send.AllKeys)
	case fr.plan.Rules.FillsL1 || needsPush:
		return send.Registering(ctx, send.ExistingKeys)
	}
	return ctx
}

// skipsWrite reports whether the flight will set no lease even if its key is missing. That is so during
// FailSafe.RetryAfter, and while the server refuses writes.
func (fr *Fetcher) skipsWrite(f *Fetch) bool {
	return fr.backsOff(f) || f.From.Send.Refusals.Refuses(send.Writes)
}

// noteRegistration records whether the flight's latest fetch may have left a missing key in Redis's tracking table.
func (f *Fetch) noteRegistration(ctx context.Context) {
	switch {
	case !f.From.Capabilities().RegistersKeys:
	case f.Reply.MayLeaveRegistration(ctx):
		f.registeredAbsent.Store(true)
	case f.Reply.State == l2.Held, f.Reply.State == l2.Negative, f.Reply.State == l2.Leased:
		f.registeredAbsent.Store(false)
	}
}

// NoteLeased records that the flight has written its key, which has ended the registration.
func (f *Fetch) NoteLeased() { f.registeredAbsent.Store(false) }

// EndRegistration removes a missing key from Redis's tracking table, if the flight has registered it and set no lease.
func (fr *Fetcher) EndRegistration(f *Fetch) {
	if f.registeredAbsent.Swap(false) {
		fr.Registrations.End(fr.Keys.Full(f.ItemKey))
	}
}
