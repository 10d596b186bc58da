package tracking

import "github.com/go-nearcache/nearcache/internal/redis/conn"

// Doubt gives up the link that is live under this [Status.Epoch], as if its connection had failed, and a new link is made. Call
// it if you have evidence that the link does not announce what it should: a write that was acknowledged before a fence and not
// announced after it. The link itself cannot know that.
//
// The handler has been told of the loss when Doubt returns. If that link is no longer the live one, Doubt does nothing. Like
// Fence it must not be called from a Handler.
func (t *Tracker) Doubt(epoch uint64, evidence error) {
	t.delivery.Lock()
	l := t.current.Load()
	current := l != nil && t.Status().Epoch == epoch
	t.delivery.Unlock()
	if current {
		l.fail(l.trouble(conn.StepDoubt, evidence, ""))
	}
}
