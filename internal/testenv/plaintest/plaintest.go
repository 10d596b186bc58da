// Package plaintest checks broadcast.ReceivePlain on a transport.
package plaintest

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Run subscribes to the topic "plain" with and without ReceivePlain, and finally closes the transport. send must
// publish on that topic as another program would.
func Run(t *testing.T, transport broadcast.Transport, send func(payload string)) {
	const topic = "plain"
	bus, err := broadcast.New(broadcast.Options{Transport: transport})
	testutil.Check(t, err)
	defer func() { testutil.Check(t, bus.Close(context.Background())) }()
	with, without := broadcasttest.NewRecorder(nil), broadcasttest.NewRecorder(nil)
	s, err := bus.Subscribe(t.Context(), topic, with.Handler(), broadcast.ReceiveOwn(), broadcast.ReceivePlain())
	testutil.Check(t, err)
	_, err = bus.Subscribe(t.Context(), topic, without.Handler(), broadcast.ReceiveOwn())
	testutil.Check(t, err)

	plain := []string{"ada", "ada", "", "nchen"}
	for i, payload := range plain {
		send(payload)
		with.Await(t, testutil.Patience, "a plain message", func() bool { return len(with.Messages()) > i })
	}
	// A fence's marker must not look like a plain message.
	if err := s.Fence(t.Context()); !errors.Is(err, broadcast.ErrNoFence) {
		testutil.Check(t, err)
	}
	testutil.Check(t, bus.Publish(t.Context(), broadcast.Message{Topic: topic, Payload: []byte("framed")}))

	for r, want := range map[*broadcasttest.Recorder][]string{with: append(plain, "framed"), without: {"framed"}} {
		r.AwaitPayload(t, testutil.Patience, "framed")
		got := lists.Map(r.Messages(), func(m broadcast.Message) string { return string(m.Payload) })
		if !slices.Equal(got, want) || len(r.Gaps()) > 0 {
			t.Errorf("got %q and the gaps %v, want %q and no gap", got, r.Gaps(), want)
		}
	}
	if m := with.Messages()[0]; m.Topic != topic || m.Origin != "" || m.Seq != 0 || m.Time.IsZero() {
		t.Errorf("the plain message is %+v, want only Topic, Payload and Time", m)
	}
}
