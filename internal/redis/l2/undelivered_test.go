package l2

import (
	"fmt"
	"testing"

	"github.com/go-nearcache/nearcache/internal/background"
)

// What was written under a prefix after its old value was deleted is not deleted with it, however many keys there are.
func TestDeletedUnderAPrefix(t *testing.T) {
	u := &Undelivered{keys: make(map[string]*pendingKey), prefixes: make(map[string]*pendingPrefix)}
	version := u.AnnouncePrefix("p:")
	keys := make([]string, 3*maxPending)
	for i := range keys {
		keys[i] = fmt.Sprint("p:", i)
		u.complete(deletion{name: keys[i], version: version}, false)
	}
	if due := u.due(keys...); len(due) > 0 {
		t.Errorf("%d keys are to be deleted again", len(due))
	}
}

// A marker that is looked for already does not end the pause before the next look.
func TestMarkerIsNotedOnce(t *testing.T) {
	u := new(Undelivered)
	u.markers, u.ended, u.wake = make(map[string]*pendingMarker), make(chan struct{}), background.NewSignal()
	u.enqueueMarker("k", "marker")
	<-u.wake
	u.markers["marker"].remaining = 1
	u.enqueueMarker("k", "marker")
	select {
	case <-u.wake:
		t.Error("the next look comes at once")
	default:
	}
	if waiting, looks := u.Waiting.Load(), u.markers["marker"].remaining; waiting != 1 || looks != markerAttempts {
		t.Errorf("%d wait, with %d looks", waiting, looks)
	}
}
