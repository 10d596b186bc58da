package fetch

import (
	"slices"

	"github.com/go-nearcache/nearcache/internal/reads/inflight"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// A Skipped says why a flight has skipped its fetch, and takes its key for missing. That saves a load one round
// trip.
type Skipped uint8

// These are the reasons.
const (
	NotSkipped Skipped = iota

	// PredictedMiss means that the key was probably just deleted: see predict.MissPredictor. The round trip that takes
	// the lease reads the key too, in case the prediction is wrong.
	PredictedMiss

	// KnownMiss means that Redis lacked the key a moment ago. A flight that gets no lease fetches its key after all.
	KnownMiss
)

// skipFetch reports whether the flights skip their fetch, and go straight to their leases.
func (fr *Fetcher) skipFetch(fetches []*Fetch) bool {
	var why Skipped
	switch {
	case !fr.plan.LeasesMissing():
		return false
	case !fr.plan.Batch && fr.mayPredictMiss(fetches[0]) && fr.Predictor.Take(fetches[0].Key):
		why = PredictedMiss
	case fr.plan.KnownMiss && !slices.ContainsFunc(fetches, fr.needsFetch):
		why = KnownMiss
	default:
		return false
	}
	for _, f := range fetches {
		if !fr.Board.Flights.Found(&f.Flight, inflight.Unknown()) {
			return false // an overlapping flight has just got an answer from Redis
		}
	}
	for _, f := range fetches {
		f.Reply, f.Step, f.Skipped = l2.Reply{State: l2.Missing}, TakeLease, why
		if why == KnownMiss { // a predicted miss counts once its lease has confirmed it
			fr.plan.Count(&fr.Counts.RemoteMisses)
		}
	}
	return true
}

// TakeLeaseReply makes the reply to a lease count as the reply to the skipped fetch.
func (f *Fetch) TakeLeaseReply() { f.Skipped = NotSkipped }

// mayPredictMiss reports whether a wrong prediction would do no harm. The value in Redis must then still answer the
// read at once, so nothing may be known that would delay or refuse the lease.
func (fr *Fetcher) mayPredictMiss(f *Fetch) bool {
	if f.From.Capabilities().RegistersKeys {
		return false // per-key tracking would not track the key, and the prediction needs every invalidation
	}
	mayQueue := fr.Slots.Max > 0
	needsRoleCheck := !f.Confirmed
	hasTags := fr.Registry != nil
	if mayQueue || needsRoleCheck || hasTags || fr.needsFetch(f) {
		return false
	}
	return !fr.backsOff(f) && fr.Board.Loads.Running(f.Key) == nil
}

// needsFetch reports whether a flight must fetch its key, even if it expects a miss. It must if L1 holds an older
// entry, or if no lease may follow that would confirm the miss.
func (fr *Fetcher) needsFetch(f *Fetch) bool {
	return f.Replaces || !fr.Redis.Healthy(f.From)
}
