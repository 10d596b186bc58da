package fetch

import (
	"cmp"
	"errors"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// A Step is what a flight does next.
type Step uint8

// These are the steps after a fetch.
const (
	Finish           Step = iota // the reply ends the flight
	FetchAgain                   // its sender's deadline ended the fetch, or the reply may be outdated
	WaitForLease                 // wait for the lease in the key to end, and then fetch again
	TakeLease                    // try to set a lease
	LoadWithoutLease             // load for the flight's readers, and store nothing in Redis
)

// stepInput is what nextStep decides from.
type stepInput struct {
	// These fields come from the read's plan.
	loading     miss.LoadPolicy
	loads       bool // the read has a loader
	waits       bool // see Plan.Waits
	trustsRedis bool // see Plan.TrustsRedis

	// These fields come from the last fetch.
	reply    l2.State
	usable   bool // the fetched value decodes, has not expired, and is not due for this refresh
	cutOff   bool // the context of the fetch has ended
	closed   bool // that context ended because the cache was closed
	mustWait bool // a running write holds the key, or an update cannot take the lease over
	mayWait  bool // the flight has not used up its waits for leases: see LeaseWait
}

// nextStep decides what a flight does after a fetch.
func nextStep(in stepInput) Step {
	loadsMissing := in.loads && in.loading != miss.ForRefresh // a refresh leaves a missing key to readers
	switch in.reply {
	case l2.Held:
		if in.usable {
			return Finish
		}
		return loadIf(in.loads, in)
	case l2.Missing, l2.NoRedis:
		return loadIf(loadsMissing, in)
	case l2.Leased:
		return atLease(in, loadsMissing)
	case l2.Unavailable:
		switch {
		case in.cutOff && in.loading == miss.ForAllReaders && !in.closed:
			return FetchAgain
		case !in.cutOff && loadsMissing && in.loading != miss.ForWriter:
			return LoadWithoutLease
		}
	}
	return Finish
}

func loadIf(loads bool, in stepInput) Step {
	switch {
	case !loads:
		return Finish
	case in.loading == miss.ForCaller || in.reply == l2.NoRedis:
		return LoadWithoutLease
	}
	return TakeLease
}

func atLease(in stepInput, loads bool) Step {
	switch {
	case in.waits && (in.trustsRedis || in.mustWait || in.mayWait):
		return WaitForLease
	case !loads:
		return Finish
	case in.loading == miss.ForWriter: // an update takes the lease over, as any write would end the lease too
		return TakeLease
	}
	return LoadWithoutLease
}

// ErrLeased is the reason for a load without a lease when another node holds the lease, and the flight has stopped
// waiting for it.
var ErrLeased = errors.New("another node holds the lease")

// stepInputOf returns the inputs that follow from a flight's plan and reply. The caller sets usable, cutOff and closed.
func (fr *Fetcher) stepInputOf(f *Fetch) stepInput {
	pl, reply := fr.plan, &f.Reply
	in := stepInput{
		loading: pl.Rules.Loading, loads: pl.Loads(), waits: pl.Waits(), trustsRedis: pl.TrustsRedis(),
		reply: reply.State,
	}
	if reply.State == l2.Leased {
		// An update can take a lease over only if it knows the lease's TTL.
		in.mustWait = l2.IsWriteMarker(reply.Data) || in.loading == miss.ForWriter && reply.TTL <= 0
		in.mayWait = f.Leases.allows(reply.Data, reply.Fetched, pl.LoadsBatches())
	}
	return in
}

// WaitsFor reports whether a flight waits for the lease in its reply.
func (fr *Fetcher) WaitsFor(f *Fetch) bool {
	return f.Reply.State == l2.Leased && nextStep(fr.stepInputOf(f)) == WaitForLease
}

// ReasonFromReply returns the NoLeaseReason for the step LoadWithoutLease.
func (f *Fetch) ReasonFromReply() error { return cmp.Or(f.Reply.Err, ErrLeased) }
