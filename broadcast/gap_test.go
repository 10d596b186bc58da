package broadcast_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
)

func TestGapStringOmitsUnknownSequenceNumbers(t *testing.T) {
	for want, gap := range map[string]broadcast.Gap{
		`reconnect (open) on "news", any origin`:           {Open: true},
		`reconnect (closed) on "news", a, messages from 3`: {Origin: "a", From: 3},
		`reconnect (closed) on "news", a, messages 3 to 5`: {Origin: "a", From: 3, To: 5},
	} {
		gap.Reason, gap.Topic = broadcast.Reconnect, "news"
		if got := gap.String(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
