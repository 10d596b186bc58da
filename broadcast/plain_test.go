package broadcast_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/plaintest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// plainCommand returns the documented command for a Redis transport.
func plainCommand(transport, payload string) []string {
	return map[string][]string{
		"pubsub":  {"PUBLISH", "nearcache:bus:plain", payload},
		"sharded": {"SPUBLISH", "nearcache:bus:plain", payload},
		"streams": {"XADD", "{nearcache:bus:}stream:plain", "MAXLEN", "~", "10000", "*", "f", payload},
	}[transport]
}

func sendPlain(t *testing.T, network *broadcast.Network, payload string) {
	t.Helper()
	testutil.Check(t, network.Transport().Send(t.Context(), broadcast.Frame{Topic: "topic", Data: []byte(payload)}))
	synctest.Wait()
}

func TestPlainMessagesOnRedis(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	for name, newTransport := range redisTransports {
		t.Run(name, func(t *testing.T) {
			if name == "sharded" && !server.Version().AtLeast(7, 0) {
				t.Skip("sharded Pub/Sub needs Redis 7")
			}
			option := server.ClientOption()
			if name != "streams" {
				option.SelectDB = 3 // the sender uses database 0
			}
			transport, err := newTransport(broadcast.RedisOptions{Client: option})
			testutil.Check(t, err)
			plaintest.Run(t, transport, func(payload string) { server.Do(t, plainCommand(name, payload)...) })
		})
	}
}

func TestPlainMessageIsRefusedByDefault(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network, _, bus := pair(t, broadcast.NetworkOptions{})
		r := broadcasttest.NewRecorder(nil)
		subscribe(t, bus, r.Handler())
		for _, payload := range []string{"ada", "nc", "nchen", "nc is the beginning of a text as long as a frame"} {
			sendPlain(t, network, payload)
		}
		if foreign := bus.Stats().Refused.Foreign; foreign != 4 || len(r.Messages())+len(r.Gaps()) > 0 {
			t.Errorf("got %v, %v and %d refusals, want only four refusals", r.Messages(), r.Gaps(), foreign)
		}
	})
}

func TestPlainMessagesOnATypedTopic(t *testing.T) {
	largest := strings.Repeat("x", 2046)
	for name, c := range map[string]struct{ payload, want string }{
		"JSON":            {`"ada"`, "ada"},
		"no JSON":         {"ada", "unreadable"},
		"at the limit":    {`"` + largest + `"`, largest},
		"above the limit": {`"` + largest + `x"`, "unreadable"},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			bus := newBus(t, broadcast.Options{Transport: network.Transport(), MaxFrameBytes: 2048})
			topic, err := broadcast.NewTopic(bus, broadcast.TopicOptions[string]{Name: "topic"})
			testutil.Check(t, err)
			var got []string
			_, err = topic.Subscribe(t.Context(), broadcast.TopicHandler[string]{
				Value: func(_ context.Context, value string, _ broadcast.Message) error {
					got = append(got, value)
					return nil
				},
				Gap: func(_ context.Context, gap broadcast.Gap) { got = append(got, gap.Reason.String()) },
			}, broadcast.ReceivePlain())
			testutil.Check(t, err)
			sendPlain(t, network, c.payload)
			if !slices.Equal(got, []string{c.want}) {
				t.Errorf("%s: got %.20q, want %.20q", name, got, c.want)
			}
		})
	}
}

func TestNewerFrameIsNoPlainMessage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network, _, bus := pair(t, broadcast.NetworkOptions{})
		r := broadcasttest.NewRecorder(nil)
		subscribe(t, bus, r.Handler(), broadcast.ReceivePlain())
		sendPlain(t, network, "nc\x02 and the rest of a frame of version 2")
		if len(r.Messages()) > 0 || len(r.Gaps()) != 1 {
			t.Errorf("got %v and %v, want only a gap", r.Messages(), r.Gaps())
		}
	})
}
