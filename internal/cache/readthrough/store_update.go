package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// updateStrategy is the strategy of the read of Update. It loads a missing item under a write marker. The driver hands
// the marker to the writer together with the result, so store only releases the markers that no writer has got.
var updateStrategy = strategy{
	rules:       rules{loading: forWriter},
	locks:       true,
	acquire:     (*Storer).acquireWriteMarkers,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).releaseLeases,
	release:     (*Storer).releaseLeases,
}

// noMarkersUpdateStrategy is updateStrategy for Config.NoMarkers. The writer compares the key with what the fetch has
// found.
var noMarkersUpdateStrategy = strategy{
	rules:       rules{loading: forWriter},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}

// acquireWriteMarkers tries even if Redis is known to refuse writes, because the update cannot go on without its
// marker.
func (st *Storer) acquireWriteMarkers(ctx context.Context, attempts []*attempt) {
	wanted := st.beforeLeases(ctx, attempts, func(*attempt) error { return nil })
	leases := lists.Map(wanted, func(a *attempt) l2.Lease {
		return st.leaseInKey(a, l2.NewWriteMarker(st.Telemetry.TraceParent(ctx)))
	})
	_ = st.sendLeases(ctx, wanted, leases) // it registers nothing for an update
	for i, a := range wanted {
		if leases[i].Acquired {
			a.marker = leases[i].Marker
		}
	}
}

// outcomeForWriter returns an update's loaded result, together with what the writer must still find in the key. Call it
// after the release of the claim, which collects this node's writes until then.
func (st *Storer) outcomeForWriter(a *attempt) outcome {
	o := a.outcome
	if st.NoMarkers {
		o.reply = unmarkedReply(a)
	} else {
		o.reply = markedReply(a)
	}
	return o
}

// passMarker records that the writer has got the attempt's marker, and will replace or release it.
func (a *attempt) passMarker() { a.marker = "" }

func markedReply(a *attempt) *l2.Reply {
	return &l2.Reply{State: l2.Leased, Data: []byte(a.marker), Over: new(a.reply)}
}

// unmarkedReply returns what an Update under Config.NoMarkers must still find in the key when it writes. If this node
// has written the key during the load, unmarkedReply returns a lease that was never set. The comparison then fails, and
// the update starts over.
func unmarkedReply(a *attempt) *l2.Reply {
	if a.overwritten() {
		return &l2.Reply{State: l2.Leased, Data: []byte(l2.NewLease(""))}
	}
	return new(a.reply)
}
