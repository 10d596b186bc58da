package readthrough

import (
	"cmp"
	"errors"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// A step is what a flight does next.
type step uint8

const (
	finish           step = iota // the reply ends the flight
	fetchAgain                   // its sender's deadline ended the fetch, or the reply may be outdated
	waitForLease                 // wait for the lease in the key to end, and then fetch again
	takeLease                    // try to set a lease
	loadWithoutLease             // load for the flight's readers, and store nothing in Redis
)

// stepInput is what nextStep decides from.
type stepInput struct {
	// These fields come from the read's plan.
	loading     loadPolicy
	loads       bool // the read has a loader
	waits       bool // see plan.waits
	trustsRedis bool // see plan.trustsRedis

	// These fields come from the last fetch.
	reply    l2.State
	usable   bool // the fetched value decodes, has not expired, and is not due for this refresh
	cutOff   bool // the context of the fetch has ended
	closed   bool // that context ended because the cache was closed
	mustWait bool // a running write holds the key, or an update cannot take the lease over
	mayWait  bool // the flight has not used up its waits for leases: see leaseWait
}

// nextStep decides what a flight does after a fetch.
func nextStep(in stepInput) step {
	loadsMissing := in.loads && in.loading != forRefresh // a refresh leaves a missing key to readers
	switch in.reply {
	case l2.Held:
		if in.usable {
			return finish
		}
		return loadIf(in.loads, in)
	case l2.Missing, l2.NoRedis:
		return loadIf(loadsMissing, in)
	case l2.Leased:
		return atLease(in, loadsMissing)
	case l2.Unavailable:
		switch {
		case in.cutOff && in.loading == forAllReaders && !in.closed:
			return fetchAgain
		case !in.cutOff && loadsMissing && in.loading != forWriter:
			return loadWithoutLease
		}
	}
	return finish
}

func loadIf(loads bool, in stepInput) step {
	switch {
	case !loads:
		return finish
	case in.loading == forCaller || in.reply == l2.NoRedis:
		return loadWithoutLease
	}
	return takeLease
}

func atLease(in stepInput, loads bool) step {
	switch {
	case in.waits && (in.trustsRedis || in.mustWait || in.mayWait):
		return waitForLease
	case !loads:
		return finish
	case in.loading == forWriter: // an update takes the lease over, as any write would end the lease too
		return takeLease
	}
	return loadWithoutLease
}

// errLeased is the reason for a load without a lease when another node holds the lease, and the flight has stopped
// waiting for it.
var errLeased = errors.New("another node holds the lease")

// stepInputOf returns the inputs that follow from a flight's plan and reply. The caller sets usable, cutOff and closed.
func (fr *Fetcher) stepInputOf(f *Fetch) stepInput {
	pl, reply := fr.plan, &f.reply
	in := stepInput{
		loading: pl.rules.loading, loads: pl.loads(), waits: pl.waits(), trustsRedis: pl.trustsRedis(),
		reply: reply.State,
	}
	if reply.State == l2.Leased {
		// An update can take a lease over only if it knows the lease's TTL.
		in.mustWait = l2.IsWriteMarker(reply.Data) || in.loading == forWriter && reply.TTL <= 0
		in.mayWait = f.leases.allows(reply.Data, reply.Fetched, pl.loadsBatches())
	}
	return in
}

// waitsFor reports whether a flight waits for the lease in its reply.
func (fr *Fetcher) waitsFor(f *Fetch) bool {
	return f.reply.State == l2.Leased && nextStep(fr.stepInputOf(f)) == waitForLease
}

// reasonFromReply returns the noLeaseReason for the step loadWithoutLease.
func (f *Fetch) reasonFromReply() error { return cmp.Or(f.reply.Err, errLeased) }
