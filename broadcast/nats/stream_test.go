//go:build full

package natsbus_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// frames is a receiver that records frames as messages. No bus is involved, so no heartbeat changes the stream.
type frames struct{ *broadcasttest.Recorder }

func (f frames) Frame(data []byte) {
	_ = f.Handler().Message(context.Background(), broadcast.Message{Payload: data})
}
func (f frames) Gap(gap broadcast.Gap) { f.Handler().Gap(context.Background(), gap) }

// outage is a stream, and a node that listens on the topic "prices".
type outage struct {
	*harness
	t      *testing.T
	backup string // the server's files from before the node listened
}

func (o outage) publish(topic string, payloads ...string) {
	administer(o.t, o.broker, func(ctx context.Context, js jetstream.JetStream) (err error) {
		for _, payload := range payloads {
			_, failure := js.Publish(ctx, "nearcache.bus.stream."+topic, []byte(payload))
			err = errors.Join(err, failure)
		}
		return err
	})
}

// rollBack restarts the server from the backup, as after a power failure.
func (o outage) rollBack() {
	o.Stop(o.t)
	o.options.StoreDir = o.backup
	o.Start(o.t)
}

// TestWhatAnOutageRemoves: after an outage a node is told Resumed only if it has got everything.
func TestWhatAnOutageRemoves(t *testing.T) {
	limited := func(o outage) {
		o.configure(o.t, func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 2 })
		o.publish("prices", "a", "b", "c")
	}
	for name, c := range map[string]struct {
		read      []string // before the outage
		meanwhile func(outage)
		want      broadcast.Reason
		delivered string
	}{
		"nothing":                     {[]string{"1"}, func(o outage) { o.publish("prices", "a") }, broadcast.Resumed, "1a"},
		"nothing, before a message":   {nil, func(o outage) { o.publish("prices", "a") }, broadcast.Resumed, "a"},
		"subject limit":               {[]string{"1"}, limited, broadcast.Trimmed, "1bc"},
		"subject limit, nothing read": {nil, limited, broadcast.Trimmed, "bc"},
		"one deleted message": {[]string{"1"}, func(o outage) {
			o.publish("prices", "a", "b")
			administer(o.t, o.broker, func(ctx context.Context, js jetstream.JetStream) error {
				return must[jetstream.Stream](o.t)(js.Stream(ctx, "nearcache-bus")).DeleteMsg(ctx, 5)
			})
		}, broadcast.Trimmed, "1b"},
		"tail regrown by other topics": {[]string{"1", "2"}, func(o outage) {
			o.rollBack()
			o.publish("prices", "a")
			o.publish("flags", "x", "x", "x")
		}, broadcast.Trimmed, "12"},
		"tail regrown by the topic": {[]string{"1", "2"}, func(o outage) {
			o.rollBack()
			o.publish("prices", "a", "b", "c")
		}, broadcast.Trimmed, "12c"},
		"tail regrown, nothing read": {nil, func(o outage) {
			o.rollBack()
			o.publish("prices", "a")
			o.publish("flags", "x", "x", "x")
		}, broadcast.Resumed, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := outage{newHarness(startBroker(t, server.Options{JetStream: true}), makeStored), t, t.TempDir()}
			makeStream(t, o.broker)
			o.publish("prices", "old")
			o.Stop(t)
			if err := os.CopyFS(o.backup, os.DirFS(o.options.StoreDir)); err != nil {
				t.Fatal(err)
			}
			o.Start(t)
			o.publish("flags", "x")
			node, r := o.Transport(t), frames{broadcasttest.NewRecorder(nil)}
			defer node.Close(context.Background())
			must[broadcast.Listener](t)(node.Listen(t.Context(), "prices", r))
			o.publish("prices", c.read...)
			r.Await(t, testutil.Patience, "the first messages", func() bool { return len(r.Messages()) == len(c.read) })
			heal := o.Isolate(t, node)
			var before int
			r.Await(t, testutil.Patience, "an open gap", func() bool {
				before = len(r.Gaps())
				return before > 0 && r.Gaps()[before-1].Open
			})
			c.meanwhile(o)
			heal()
			r.Await(t, testutil.Patience, "the gap to close", func() bool { return len(r.Gaps()) > before })
			o.publish("prices", ".")
			r.AwaitPayload(t, testutil.Patience, ".")
			delivered := ""
			for _, m := range r.Messages() {
				delivered += string(m.Payload)
			}
			if got := r.Gaps()[before].Reason; got != c.want || delivered != c.delivered+"." {
				t.Errorf("got %v and %q, want %v and %q", got, delivered, c.want, c.delivered+".")
			}
		})
	}
}

// TestOperatorsStream: a stream either carries messages, or is refused with the setting to change.
func TestOperatorsStream(t *testing.T) {
	all := []string{"nearcache.bus.stream.>"}
	for name, c := range map[string]struct {
		config  jetstream.StreamConfig
		refusal string
	}{
		"wildcards":       {jetstream.StreamConfig{Subjects: []string{"other", "nearcache.*.stream.*"}}, ""},
		"consumer limits": {jetstream.StreamConfig{Subjects: all, ConsumerLimits: jetstream.StreamConsumerLimits{InactiveThreshold: 5e9, MaxAckPending: 10}}, ""},
		"sourced":         {jetstream.StreamConfig{Sources: []*jetstream.StreamSource{{Name: "archive"}}}, ""},
		"other subjects":  {jetstream.StreamConfig{Subjects: []string{"nearcache.bus.stream.prices.>"}}, "JetStreamOptions.Stream"},
		"no ack":          {jetstream.StreamConfig{Subjects: all, NoAck: true}, "no_ack"},
		"transform": {
			jetstream.StreamConfig{Subjects: all, SubjectTransform: &jetstream.SubjectTransformConfig{Source: all[0], Destination: "renamed.>"}},
			"subject_transform",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHarness(startBroker(t, server.Options{JetStream: true}), makeStored)
			foreign := !slices.Equal(c.config.Subjects, all) && name != "wildcards"
			if foreign {
				createStream(t, h.broker, jetstream.StreamConfig{Name: "archive", Subjects: []string{"nearcache.bus.stream.prices"}})
			}
			c.config.Name = "nearcache-bus"
			createStream(t, h.broker, c.config)
			bus, r := newBus(t, h.Transport(t), nil), broadcasttest.NewRecorder(nil)
			ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
			defer cancel()
			check := func(err error) {
				if c.refusal == "" && err != nil || c.refusal != "" && (!errors.Is(err, broadcast.ErrRejected) || !strings.Contains(err.Error(), c.refusal)) {
					t.Fatalf("got %v, want the refusal %q", err, c.refusal)
				}
			}
			_, err := bus.Subscribe(ctx, "prices", r.Handler(), broadcast.ReceiveOwn())
			check(err)
			if c.refusal == "" || foreign {
				check(bus.Publish(ctx, broadcast.Message{Topic: "prices", Payload: []byte("one")}))
			}
			if c.refusal == "" {
				r.AwaitPayload(t, testutil.Patience, "one")
			}
		})
	}
}

func TestRaisedMaxMsgSize(t *testing.T) {
	t.Parallel()
	h := newHarness(startBroker(t, server.Options{JetStream: true}), makeStored)
	makeStream(t, h.broker)
	raise := h.configure(t, func(c *jetstream.StreamConfig) { c.MaxMsgSize = 2048 })
	bus, m := newBus(t, h.Transport(t), nil), broadcast.Message{Topic: "prices", Payload: make([]byte, 4096)}
	if err := bus.Publish(t.Context(), m); !errors.Is(err, broadcast.ErrTooLarge) || !strings.Contains(err.Error(), "max_msg_size") {
		t.Fatalf("got %v, want ErrTooLarge and the setting", err)
	}
	raise()
	testutil.Eventually(t, "the raised limit to be noticed", func() bool { return bus.Publish(t.Context(), m) == nil })
}
