//go:build full

package natsbus_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// limited is a user who may do no more than the documentation of New and NewJetStream asks for.
func limited(publish, subscribe []string) *server.User {
	return &server.User{Username: "service", Password: "secret", Permissions: &server.Permissions{
		Publish: &server.SubjectPermission{Allow: publish}, Subscribe: &server.SubjectPermission{Allow: subscribe},
	}}
}

// TestPermissions: the rights that are documented are enough, and who lacks one is told which.
func TestPermissions(t *testing.T) {
	for name, test := range map[string]struct {
		make               func(natsbus.Options) (broadcast.Transport, error)
		publish, subscribe []string
	}{
		"core": {natsbus.New, []string{"nearcache.bus.topic.>", "other"}, []string{"nearcache.bus.topic.>"}},
		"jetstream": {makeStored, []string{
			"nearcache.bus.stream.>", "$JS.API.STREAM.INFO.nearcache-bus", "$JS.API.STREAM.CREATE.nearcache-bus",
			"$JS.API.CONSUMER.*.nearcache-bus.>", "$JS.FC.nearcache-bus.>",
		}, []string{"_INBOX.>"}},
	} {
		t.Run(name, func(t *testing.T) {
			b := startBroker(t, server.Options{JetStream: true, Users: []*server.User{limited(test.publish, test.subscribe)}})
			join := func() *broadcast.Bus {
				transport, err := test.make(natsbus.Options{
					URLs: []string{b.URL()}, Client: []nats.Option{nats.UserInfo("service", "secret")},
				})
				return newBus(t, transport, err)
			}
			publisher, subscriber := join(), join()
			r := broadcasttest.NewRecorder(nil)
			if _, err := subscriber.Subscribe(t.Context(), "allowed", r.Handler()); err != nil {
				t.Fatal(err)
			}
			const messages = 20 // more than a consumer of JetStream sends without hearing that it was taken
			for range messages {
				if err := publisher.Publish(t.Context(), broadcast.Message{Topic: "allowed", Payload: make([]byte, 500_000)}); err != nil {
					t.Fatal(err)
				}
			}
			r.Await(t, 30*time.Second, "all messages", func() bool { return len(r.Messages()) == messages })

			// Without the first of them, which is to publish on topics:
			b.restart(t, func(o *server.Options) { o.Users = []*server.User{limited(test.publish[1:], test.subscribe)} })
			err := join().Publish(t.Context(), broadcast.Message{Topic: "refused"})
			if subject := strings.TrimSuffix(test.publish[0], ">") + "refused"; !errors.Is(err, broadcast.ErrRejected) || !strings.Contains(err.Error(), subject) {
				t.Errorf("publish without the right gave %v, want ErrRejected and %q", err, subject)
			}
		})
	}
}

// TestRepliesRefused: without the permission for JetStream's replies every call is rejected. The node recovers when it is granted.
func TestRepliesRefused(t *testing.T) {
	refused, granted := limited([]string{">"}, []string{"other"}), limited([]string{">"}, []string{"_INBOX.>"})
	granted.Username = "granted"
	b := startBroker(t, server.Options{JetStream: true, Users: []*server.User{refused, granted}})
	var user atomic.Pointer[server.User] // of the next login, which the node must start by itself
	user.Store(refused)
	login := nats.UserInfoHandler(func() (name, password string) { return user.Load().Username, "secret" })
	transport, err := makeStored(natsbus.Options{URLs: []string{b.URL()}, Client: []nats.Option{login}})
	bus := newBus(t, transport, err)
	subscribe := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
		defer cancel()
		_, err := bus.Subscribe(ctx, "topic", broadcasttest.NewRecorder(nil).Handler())
		return err
	}
	for range 2 {
		if err := subscribe(); !errors.Is(err, broadcast.ErrRejected) {
			t.Fatalf("subscribe gave %v, want ErrRejected", err)
		}
	}
	user.Store(granted)
	testutil.Eventually(t, "a subscription", func() bool { return subscribe() == nil })
}

// TestExisting: a stream that somebody else makes is waited for.
func TestExisting(t *testing.T) {
	b := startBroker(t, server.Options{JetStream: true})
	transport, err := natsbus.NewJetStream(natsbus.JetStreamOptions{Options: natsbus.Options{URLs: []string{b.URL()}}, Existing: true})
	bus := newBus(t, transport, err)
	r := broadcasttest.NewRecorder(nil)
	_ = testutil.ErrorAtDeadline(t, `"nearcache.bus.stream.>"`, func(ctx context.Context) error {
		_, err := bus.Subscribe(ctx, "existing", r.Handler(), broadcast.ReceiveOwn())
		return err
	})
	administer(t, b, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{
			Name: "nearcache-bus", Subjects: []string{"nearcache.bus.stream.>"}, Storage: jetstream.MemoryStorage,
		})
		return err
	})
	if _, err := bus.Subscribe(t.Context(), "existing", r.Handler(), broadcast.ReceiveOwn()); err != nil {
		t.Fatal(err)
	}
	if err := bus.Publish(t.Context(), broadcast.Message{Topic: "existing", Payload: []byte("here")}); err != nil {
		t.Fatal(err)
	}
	r.AwaitPayload(t, 30*time.Second, "here")
}

// TestStreamThatCannotBe: what the server can never give is told at once, with the option to change.
func TestStreamThatCannotBe(t *testing.T) {
	unlimited := server.JetStreamAccountLimits{MaxMemory: -1, MaxStore: -1, MaxStreams: -1, MaxConsumers: -1, MaxAckPending: -1}
	small := unlimited
	small.StoreMaxStreamBytes = 1 << 20
	for option, test := range map[string]struct {
		limits  server.JetStreamAccountLimits
		options natsbus.JetStreamOptions
	}{
		"Replicas": {unlimited, natsbus.JetStreamOptions{Replicas: 3}},
		"MaxBytes": {small, natsbus.JetStreamOptions{}},
	} {
		t.Run(option, func(t *testing.T) {
			b := startBroker(t, server.Options{JetStream: true})
			if err := b.live.GlobalAccount().UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": test.limits}); err != nil {
				t.Fatal(err)
			}
			test.options.URLs = []string{b.URL()}
			transport, err := natsbus.NewJetStream(test.options)
			bus := newBus(t, transport, err)
			check := func(what string, err error) {
				if !errors.Is(err, broadcast.ErrRejected) || !strings.Contains(err.Error(), "JetStreamOptions."+option) {
					t.Errorf("%s gave %v, want ErrRejected, and JetStreamOptions.%s", what, err, option)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
			defer cancel()
			check("publish", bus.Publish(ctx, broadcast.Message{Topic: "any"}))
			_, err = bus.Subscribe(ctx, "any", broadcasttest.NewRecorder(nil).Handler())
			check("subscribe", err)
		})
	}
}

// TestFewConsumers: each node needs a consumer for each topic. Who gets none is told so, and goes on trying.
func TestFewConsumers(t *testing.T) {
	b := startBroker(t, server.Options{JetStream: true})
	limits := server.JetStreamAccountLimits{MaxMemory: -1, MaxStore: -1, MaxStreams: -1, MaxConsumers: 1, MaxAckPending: -1}
	if err := b.live.GlobalAccount().UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": limits}); err != nil {
		t.Fatal(err)
	}
	transport, err := makeStored(natsbus.Options{URLs: []string{b.URL()}})
	bus := newBus(t, transport, err)
	first, err := bus.Subscribe(t.Context(), "first", broadcasttest.NewRecorder(nil).Handler())
	if err != nil {
		t.Fatal(err)
	}
	_ = testutil.ErrorAtDeadline(t, "more consumers", func(ctx context.Context) error {
		_, err := bus.Subscribe(ctx, "second", broadcasttest.NewRecorder(nil).Handler())
		return err
	})
	if err := first.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := bus.Subscribe(t.Context(), "second", broadcasttest.NewRecorder(nil).Handler()); err != nil {
		t.Errorf("subscribe after another consumer has gone gave %v", err)
	}
}

// TestWorkQueue: a stream that gives each message to one reader cannot carry messages for all nodes.
func TestWorkQueue(t *testing.T) {
	b := startBroker(t, server.Options{JetStream: true})
	administer(t, b, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{
			Name: "nearcache-bus", Subjects: []string{"nearcache.bus.stream.>"}, Retention: jetstream.WorkQueuePolicy,
		})
		return err
	})
	transport, err := natsbus.NewJetStream(natsbus.JetStreamOptions{Options: natsbus.Options{URLs: []string{b.URL()}}, Existing: true})
	bus := newBus(t, transport, err)
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
	defer cancel()
	_, err = bus.Subscribe(ctx, "any", broadcasttest.NewRecorder(nil).Handler())
	if !errors.Is(err, broadcast.ErrRejected) || !strings.Contains(err.Error(), `retention "limits"`) {
		t.Errorf("subscribe to a work queue gave %v, want ErrRejected, and the retention that is needed", err)
	}
}

// TestFullAccount: other streams have taken all that the account may store. Messages wait until there is room.
func TestFullAccount(t *testing.T) {
	const room = 4 << 20
	b := startBroker(t, server.Options{JetStream: true})
	limits := server.JetStreamAccountLimits{MaxMemory: -1, MaxStore: room, MaxStreams: -1, MaxConsumers: -1, MaxAckPending: -1}
	if err := b.live.GlobalAccount().UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": limits}); err != nil {
		t.Fatal(err)
	}
	transport, err := natsbus.NewJetStream(natsbus.JetStreamOptions{Options: natsbus.Options{URLs: []string{b.URL()}}, MaxBytes: 1 << 20})
	bus := newBus(t, transport, err)
	if err := bus.Publish(t.Context(), broadcast.Message{Topic: "any"}); err != nil {
		t.Fatal(err)
	}
	administer(t, b, func(ctx context.Context, js jetstream.JetStream) error {
		if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "other", Subjects: []string{"other"}}); err != nil {
			return err
		}
		for size := room / 8; size > 0; size /= 8 { // until nothing fits any more
			for err == nil {
				_, err = js.Publish(ctx, "other", make([]byte, size))
			}
			if !strings.Contains(err.Error(), "resource limits exceeded") {
				return err
			}
			err = nil
		}
		return nil
	})
	if err := bus.Enqueue(t.Context(), broadcast.Message{Topic: "any"}); err != nil {
		t.Fatal(err)
	}
	look := time.NewTicker(time.Millisecond)
	defer look.Stop()
	for deadline := time.Now().Add(30 * time.Second); bus.Stats().Retries == 0; <-look.C {
		if time.Now().After(deadline) {
			t.Fatalf("what does not fit is not tried again: %v", bus.Flush(t.Context()))
		}
	}
	administer(t, b, func(ctx context.Context, js jetstream.JetStream) error { return js.DeleteStream(ctx, "other") })
	if err := bus.Flush(t.Context()); err != nil {
		t.Errorf("what waited for room gave %v", err)
	}
}
