package l2

import (
	"fmt"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
)

// A key that is written after its old value was deleted survives the deletion of its prefix, however many keys there are.
func TestDeletedUnderAPrefix(t *testing.T) {
	u := &Undelivered{keys: make(map[string]*pendingKey), prefixes: make(map[string]*pendingPrefix)}
	version := u.BeginPrefix("p:")
	keys := make([]string, 3*maxPending)
	for i := range keys {
		keys[i] = fmt.Sprint("p:", i)
		u.complete(deletion{name: keys[i], version: version}, false)
	}
	if due := u.due(keys...); len(due) > 0 {
		t.Errorf("%d keys are to be deleted again", len(due))
	}
}

// The drop-in clients pass their caller's keys, whose memory a web framework may reuse for the next request.
func TestTheMemoryOfADeletedKeyMayBeReused(t *testing.T) {
	u := &Undelivered{keys: make(map[string]*pendingKey), prefixes: make(map[string]*pendingPrefix)}
	u.BeginPrefix("p:")
	buffer := []byte("p:a")
	u.complete(u.due(rueidis.BinaryString(buffer))[0], false)
	copy(buffer, "p:b")
	if due := u.due("p:a", "p:b"); len(due) != 1 || due[0].name != "p:b" {
		t.Errorf("%+v are to be deleted, want only p:b", due)
	}
}

// Queueing a marker again does not end the pause before the next attempt.
func TestMarkerIsNotedOnce(t *testing.T) {
	u := new(Undelivered)
	u.markers, u.ended, u.wake = make(map[string]*pendingMarker), make(chan struct{}), background.NewSignal()
	u.enqueueMarker("k", "marker", 0)
	<-u.wake
	u.markers["marker"].remaining = 1
	u.enqueueMarker("k", "marker", 0)
	select {
	case <-u.wake:
		t.Error("the next attempt comes at once")
	default:
	}
	if waiting, attempts := u.Waiting.Load(), u.markers["marker"].remaining; waiting != 1 || attempts != markerAttempts {
		t.Errorf("%d wait, with %d attempts", waiting, attempts)
	}
}
