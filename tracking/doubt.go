package tracking

import "github.com/go-nearcache/nearcache/internal/redis/conn"

// Doubt drops the connection that is live in this [Status.Epoch], as if it had failed, and the tracker reconnects. Call it with
// evidence of a missing push, such as a write that was acknowledged before a fence but not delivered by its end. The tracker
// cannot detect that by itself.
//
// Handler.Lost has been called when Doubt returns. If that connection is no longer live, Doubt does nothing. A Handler must not
// call Doubt.
func (t *Tracker) Doubt(epoch uint64, evidence error) {
	t.delivery.Lock()
	tc := t.current.Load()
	current := tc != nil && t.Status().Epoch == epoch
	t.delivery.Unlock()
	if current {
		tc.fail(tc.transient(conn.StepDoubt, evidence, ""))
	}
}
