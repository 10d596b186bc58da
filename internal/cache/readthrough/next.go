package readthrough

import (
	"errors"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// A step is what a flight does next.
type step uint8

const (
	answer           step = iota // the reply ends the flight
	fetchAgain                   // the leader's deadline has cut the fetch off, which must not fail other readers
	waitForLease                 // wait for the lease in the key to end, and then fetch again
	takeLease                    // try to set a lease
	loadWithLease                // load, and store the result in Redis
	loadWithoutLease             // load for the flight's readers
	failUnleased                 // a writer cannot go on without a lease
)

// A race is the result of the try to set a lease.
type race uint8

const (
	notTried race = iota
	won
	lost    // the key holds something else by now
	refused // Redis has failed the command, or would fail it
)

// facts are all that decides the next step of a flight.
type facts struct {
	// Of the plan.
	lease  leaseKind
	loads  bool // it has a loader
	waits  bool // see plan.waits
	shared bool

	// Of the last fetch.
	reply     l2.State
	usable    bool // a held value decodes, has not expired, and is not due for this refresh
	cutOff    bool // the context of the fetch or of the lease has ended
	closed    bool // that was the end of the cache
	mustWait  bool // the lease is a write to the source, or an update could not take it over
	mayWait   bool // the flight has not used up its waits for leases: see leaseWait
	race      race
	ridesWith bool // see ridesAlong
}

// next decides what a flight does after a fetch, and after the try to set a lease.
func next(f facts) step {
	switch f.race {
	case won:
		return loadWithLease
	case lost:
		if f.ridesWith {
			return loadWithoutLease
		}
		return waitForLease
	case refused:
		return afterRefusal(f)
	}
	loadsMissing := f.loads && f.lease != toRefresh // a refresh loads only what is due
	switch f.reply {
	case l2.Held:
		if f.usable {
			return answer
		}
		return loadIf(f.loads, f)
	case l2.Missing, l2.NoRedis:
		return loadIf(loadsMissing, f)
	case l2.Leased:
		return atLease(f, loadsMissing)
	case l2.Unavailable:
		switch {
		case f.cutOff && f.shared && !f.closed:
			return fetchAgain
		case !f.cutOff && loadsMissing && f.lease != toUpdate:
			return loadWithoutLease
		}
	}
	return answer
}

func loadIf(loads bool, f facts) step {
	switch {
	case !loads:
		return answer
	case f.lease == noLease || f.reply == l2.NoRedis:
		return loadWithoutLease
	}
	return takeLease
}

func atLease(f facts, loads bool) step {
	switch {
	case f.waits && (!f.loads || f.mustWait || f.mayWait):
		return waitForLease
	case !loads:
		return answer
	case f.lease == toUpdate: // it takes the lease over, as any write would end it
		return takeLease
	}
	return loadWithoutLease
}

func afterRefusal(f facts) step {
	switch {
	case f.cutOff:
		return waitForLease // which reports the end of the context
	case f.lease == toFill:
		return loadWithoutLease
	}
	return failUnleased
}

// errLeased is why an attempt that no longer waits for the leases of other nodes has none itself.
var errLeased = errors.New("another node holds the lease")

// factsOf returns the facts of a flight's plan and reply. The caller adds those of a held value, a context and a race.
func (r *read) factsOf(fs *flightState) facts {
	pl, reply := &r.plan, &fs.reply
	f := facts{lease: pl.lease, loads: pl.loads(), waits: pl.waits(), shared: pl.shared, reply: reply.State}
	if reply.State == l2.Leased {
		f.mustWait = l2.IsWriteMarker(reply.Data) || pl.lease == toUpdate && reply.TTL <= 0 // a takeover needs the TTL
		f.mayWait = fs.leases.allows(reply.Data, reply.Fetched, pl.loadsBatches())
	}
	return f
}

// waitsFor reports whether a flight waits for the lease in its reply.
func (r *read) waitsFor(fs *flightState) bool {
	return fs.reply.State == l2.Leased && next(r.factsOf(fs)) == waitForLease
}
