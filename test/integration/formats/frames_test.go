package formats_test

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// prices are the messages in the samples of the transports, without their epochs and times.
var prices = []broadcast.Message{
	{
		Origin: "old", Topic: "prices", Seq: 1, Payload: []byte("one\x00\xff"),
		Type: "price", Version: 300, Headers: map[string]string{"shop": "7"},
	},
	{Origin: "old", Topic: "prices", Seq: 2, Payload: []byte("two")},
	{Origin: "old", Topic: "prices", Seq: 3, Payload: []byte("three")},
}

// A dialer connects a transport to a real server, because the in-memory one has neither Pub/Sub nor streams.
type dialer func(Redis) (broadcast.Transport, error)

func pubSub(database int) dialer {
	return func(server Redis) (broadcast.Transport, error) {
		options := broadcast.RedisOptions{Client: OptionsFor(server).Redis}
		options.Client.SelectDB = database
		return broadcast.NewRedisPubSub(options)
	}
}

func streams(server Redis) (broadcast.Transport, error) {
	options := broadcast.RedisOptions{Client: OptionsFor(server).Redis}
	return broadcast.NewRedisStreams(broadcast.RedisStreamsOptions{RedisOptions: options})
}

func (d dialer) bus(t *testing.T, server Redis) *broadcast.Bus {
	transport, err := d(server)
	Check(t, err)
	return newBus(t, transport)
}

func newBus(t *testing.T, transport broadcast.Transport) *broadcast.Bus {
	bus, err := broadcast.New(broadcast.Options{Transport: transport, Logger: slog.New(slog.DiscardHandler)})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	return bus
}

func subscribe(t *testing.T, bus *broadcast.Bus) (<-chan broadcast.Message, <-chan broadcast.Gap) {
	messages, gaps := make(chan broadcast.Message, 100), make(chan broadcast.Gap, 100)
	_, err := bus.Subscribe(Bounded(t), "prices", broadcast.Handler{
		Message: func(_ context.Context, m broadcast.Message) error {
			m.Payload = slices.Clone(m.Payload)
			messages <- m
			return nil
		},
		Gap: func(_ context.Context, gap broadcast.Gap) { gaps <- gap },
	})
	Check(t, err)
	return messages, gaps
}

// send puts the sample's published frames on a network in memory, and lets the subscribers handle them.
func (s sample) send(t *testing.T, network *broadcast.Network) {
	transport := network.Transport()
	for i, command := range s.commands {
		topic := strings.TrimPrefix(command[1], "nearcache:bus:")
		Check(t, transport.Send(t.Context(), broadcast.Frame{Topic: topic, Data: s.payload(i)}))
	}
	time.Sleep(100 * time.Millisecond)
	Check(t, transport.Close(t.Context()))
}

func deliversMessages(dial dialer) opener {
	return func(t *testing.T, s sample) {
		t.Parallel()
		server := StartRedis(t)
		messages, _ := subscribe(t, dial.bus(t, server))
		// A subscriber may read the last heartbeat before the messages if they are in separate streams.
		s.only(func(key string) bool { return !strings.Contains(key, "control:") }).restore(t, server)
		for _, want := range prices {
			got := Receive(t, "a message arrives", messages)
			// The sender's epoch is the time at which its bus started.
			if age := got.Time.Sub(time.Unix(0, int64(got.Epoch))); age <= 0 || age > time.Minute {
				t.Errorf("the time %v does not fit the epoch %d", got.Time, got.Epoch)
			}
			if want.Epoch, want.Time = got.Epoch, got.Time; !reflect.DeepEqual(got, want) {
				t.Errorf("got %+v, want %+v", got, want)
			}
		}
	}
}

func readsControlStream(t *testing.T, s sample) {
	t.Parallel()
	server := StartRedis(t)
	_, gaps := subscribe(t, dialer(streams).bus(t, server))
	s.only(func(key string) bool { return strings.Contains(key, "control:") }).restore(t, server)
	wantMissed(t, gaps)
}

// wantMissed waits for the report that the sender's messages are missing. Only its heartbeats can reveal that.
func wantMissed(t *testing.T, gaps <-chan broadcast.Gap) {
	t.Helper()
	for {
		if gap := Receive(t, "a gap", gaps); gap.Origin == "old" && gap.Covers("old", 3) {
			return
		}
	}
}

// The first frame says that the sender subscribes. The last says that it leaves, and how many messages it has sent.
func understandsHeartbeats(t *testing.T, s sample) {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	bus := newBus(t, network.Transport())
	_, gaps := subscribe(t, bus)
	present := func() bool {
		return slices.ContainsFunc(bus.Presence("prices"), func(p broadcast.Presence) bool { return p.Origin == "old" })
	}
	sample{commands: s.commands[:1]}.send(t, network)
	if !present() || len(gaps) > 0 {
		t.Fatalf("after the first heartbeat: present is %v, with %d gaps", present(), len(gaps))
	}
	sample{commands: s.commands[len(s.commands)-1:]}.send(t, network)
	if present() {
		t.Error("the sender is present after it has left")
	}
	wantMissed(t, gaps)
}

// Pub/Sub ignores databases, so the trailer names the sender's.
func ignoresOtherDatabase(t *testing.T, s sample) {
	t.Parallel()
	server := StartRedis(t)
	messages, _ := subscribe(t, pubSub(0).bus(t, server))
	s.restore(t, server)
	Check(t, pubSub(0).bus(t, server).Publish(Bounded(t), broadcast.Message{Topic: "prices", Type: "later"}))
	if got := Receive(t, "a message arrives", messages); got.Type != "later" {
		t.Errorf("a message of another database has arrived: %+v", got)
	}
}
