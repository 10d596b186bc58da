package store

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// UpdateStrategy is the strategy of the read of Update. It loads a missing item under a write marker. The driver hands
// the marker to the writer together with the result, so store only releases the markers that no writer has got.
var UpdateStrategy = Strategy{
	Rules:       miss.Rules{Loading: miss.ForWriter},
	locks:       true,
	acquire:     (*Storer).acquireWriteMarkers,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).releaseLeases,
	release:     (*Storer).releaseLeases,
}

// NoMarkersUpdateStrategy is UpdateStrategy for Config.NoMarkers. The writer compares the key with what the fetch has
// found.
var NoMarkersUpdateStrategy = Strategy{
	Rules:       miss.Rules{Loading: miss.ForWriter},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}

// acquireWriteMarkers tries even if Redis is known to refuse writes, because the update cannot go on without its
// marker.
func (st *Storer) acquireWriteMarkers(ctx context.Context, attempts []*Attempt) {
	wanted := st.beforeLeases(ctx, attempts, func(*Attempt) error { return nil })
	leases := lists.Map(wanted, func(a *Attempt) l2.Lease {
		return st.leaseInKey(a, l2.NewWriteMarker(st.Telemetry.TraceParent(ctx)))
	})
	_ = st.sendLeases(ctx, wanted, leases) // it registers nothing for an update
	for i, a := range wanted {
		if leases[i].Acquired {
			a.Marker = leases[i].Marker
		}
	}
}

// OutcomeForWriter returns an update's loaded result, together with what the writer must still find in the key. Call it
// after the release of the claim, which collects this node's writes until then.
func (st *Storer) OutcomeForWriter(a *Attempt) miss.Outcome {
	o := a.Outcome
	if st.NoMarkers {
		o.Reply = unmarkedReply(a)
	} else {
		o.Reply = markedReply(a)
	}
	return o
}

// PassMarker records that the writer has got the attempt's marker, and will replace or release it.
func (a *Attempt) PassMarker() { a.Marker = "" }

func markedReply(a *Attempt) *l2.Reply {
	return &l2.Reply{State: l2.Leased, Data: []byte(a.Marker), Over: new(a.Reply)}
}

// unmarkedReply returns what an Update under Config.NoMarkers must still find in the key when it writes. If this node
// has written the key during the load, unmarkedReply returns a lease that was never set. The comparison then fails, and
// the update starts over.
func unmarkedReply(a *Attempt) *l2.Reply {
	if a.overwritten() {
		return &l2.Reply{State: l2.Leased, Data: []byte(l2.NewLease(""))}
	}
	return new(a.Reply)
}
