package broadcast_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// pair makes a publisher and a subscriber on a network of their own.
func pair(t *testing.T, options broadcast.NetworkOptions) (*broadcast.Network, *broadcast.Bus, *broadcast.Bus) {
	t.Helper()
	network := broadcast.NewNetwork(options)
	return network, newBus(t, broadcast.Options{Transport: network.Transport(), Origin: "publisher"}),
		newBus(t, broadcast.Options{Transport: network.Transport(), Origin: "subscriber"})
}

func subscribe(t *testing.T, bus *broadcast.Bus, handler broadcast.Handler, options ...broadcast.SubscribeOption) *broadcast.Subscription {
	t.Helper()
	s, err := bus.Subscribe(t.Context(), "topic", handler, options...)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func publish(t *testing.T, bus *broadcast.Bus, payload string) {
	t.Helper()
	if err := bus.Publish(t.Context(), broadcast.Message{Topic: "topic", Payload: []byte(payload)}); err != nil {
		t.Errorf("publish %q: %v", payload, err)
	}
}

func payloads(r *broadcasttest.Recorder) []string {
	var all []string
	for _, m := range r.Messages() {
		all = append(all, string(m.Payload))
	}
	return all
}

func TestLinkStateReachesSubscription(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network, _, subscriber := pair(t, broadcast.NetworkOptions{})
		r := broadcasttest.NewRecorder(nil)
		first := subscribe(t, subscriber, r.Handler())
		network.Disconnect()
		if first.Live() {
			t.Error("a subscription is live on a network that is disconnected")
		}
		late := broadcasttest.NewRecorder(nil)
		second := subscribe(t, subscriber, late.Handler()) // the topic is subscribed to already
		synctest.Wait()
		if second.Live() || len(late.Gaps()) != 1 || !late.Gaps()[0].Open {
			t.Errorf("a subscription made while the link is down has the gaps %v", late.Gaps())
		}
		network.Connect()
		synctest.Wait()
		if !first.Live() || !second.Live() || !late.Gaps()[1].MustFlush() {
			t.Errorf("after the link came back: live %v and %v, gaps %v", first.Live(), second.Live(), late.Gaps())
		}
	})
}

func TestSubscribeWaitsForTheBroker(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network, publisher, subscriber := pair(t, broadcast.NetworkOptions{})
		network.Disconnect()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := subscriber.Subscribe(ctx, "topic", broadcasttest.NewRecorder(nil).Handler())
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("subscribe on a network that is disconnected gave %v", err)
		}
		time.AfterFunc(time.Minute, network.Connect)
		r := broadcasttest.NewRecorder(nil)
		subscribe(t, subscriber, r.Handler())
		publish(t, publisher, "one")
		synctest.Wait()
		if got := payloads(r); !slices.Equal(got, []string{"one"}) {
			t.Errorf("got %v", got)
		}
	})
}

func TestCloseIsBounded(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		g := &gated{Transport: network.Transport(), gate: make(chan error), echo: true}
		bus, err := broadcast.New(broadcast.Options{Transport: g})
		if err != nil {
			t.Fatal(err)
		}
		if err := bus.Enqueue(t.Context(), broadcast.Message{Topic: "topic"}); err != nil {
			t.Fatal(err)
		}
		result := make(chan error, 1)
		go func() { result <- bus.Publish(context.Background(), broadcast.Message{Topic: "topic"}) }()
		synctest.Wait()
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if err := bus.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("close with messages that cannot be sent gave %v", err)
		}
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("close took %v, its context allowed 3 s", took)
		}
		if err := <-result; !errors.Is(err, broadcast.ErrUndelivered) || !errors.Is(err, broadcast.ErrClosed) {
			t.Errorf("the waiting publisher got %v, want ErrUndelivered and ErrClosed", err)
		}
	})
}

// TestTransportWithoutEcho: the bus delivers its own messages to itself, once.
func TestTransportWithoutEcho(t *testing.T) {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	bus := newBus(t, broadcast.Options{Transport: &gated{Transport: network.Transport()}})
	loud, quiet := broadcasttest.NewRecorder(nil), broadcasttest.NewRecorder(nil)
	subscribe(t, bus, loud.Handler(), broadcast.ReceiveOwn())
	subscribe(t, bus, quiet.Handler())
	publish(t, bus, "one")
	publish(t, bus, "two")
	loud.AwaitPayload(t, time.Minute, "two")
	if got := payloads(loud); !slices.Equal(got, []string{"one", "two"}) || len(quiet.Messages()) != 0 {
		t.Errorf("got %v with ReceiveOwn and %v without", got, payloads(quiet))
	}
}

// TestEverythingAtOnce publishes, subscribes, unsubscribes and closes concurrently, for the race detector.
func TestEverythingAtOnce(t *testing.T) {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{Unordered: true})
	network.SetFaults(broadcast.Faults{Loss: 0.1, Duplication: 0.1, Corruption: 0.05, Jitter: time.Millisecond})
	var running sync.WaitGroup
	for range 4 {
		bus, err := broadcast.New(broadcast.Options{Transport: network.Transport(), Heartbeat: 10 * time.Millisecond})
		if err != nil {
			t.Fatal(err)
		}
		closing := make(chan struct{})
		for g := range 4 {
			running.Go(func() {
				for i := 0; i < 50 || !isClosed(closing); i++ {
					topic := fmt.Sprint("topic ", i%3)
					s, err := bus.Subscribe(t.Context(), topic, broadcasttest.NewRecorder(nil).Handler(), broadcast.ReceiveOwn())
					m := broadcast.Message{Topic: topic, Payload: []byte("x")}
					_, _ = bus.Publish(t.Context(), m), bus.Enqueue(t.Context(), m)
					bus.Presence(topic)
					bus.Stats()
					// The first 50 leave half of theirs open, for Close to end.
					if err == nil && (i >= 50 || (i+g)%2 == 0) {
						_ = s.Close(t.Context())
					}
				}
			})
		}
		running.Go(func() {
			defer close(closing)
			r := broadcasttest.NewRecorder(nil)
			if _, err := bus.Subscribe(t.Context(), "topic 1", r.Handler(), broadcast.ReceiveOwn()); err != nil {
				t.Error(err)
				return
			}
			r.Await(t, time.Minute, "some messages", func() bool { return len(r.Messages()) > 20 })
			if err := bus.Close(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	running.Wait()
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestOptionsAreChecked(t *testing.T) {
	transport := func() broadcast.Transport { return broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport() }
	for field, options := range map[string]broadcast.Options{
		"Transport":      {},
		"Origin":         {Transport: transport(), Origin: strings.Repeat("x", 256)},
		"Heartbeat":      {Transport: transport(), Heartbeat: time.Millisecond},
		"ReorderWindow":  {Transport: transport(), ReorderWindow: -1},
		"OutboxTimeout":  {Transport: transport(), OutboxTimeout: -1},
		"QueueMessages":  {Transport: transport(), QueueMessages: -1},
		"QueueBytes":     {Transport: transport(), QueueBytes: -1},
		"OutboxMessages": {Transport: transport(), OutboxMessages: -1},
		"OutboxBytes":    {Transport: transport(), OutboxBytes: -1},
		"MaxFrameBytes":  {Transport: transport(), MaxFrameBytes: 1023},
	} {
		if _, err := broadcast.New(options); err == nil || !strings.Contains(err.Error(), "Options."+field) {
			t.Errorf("a bad %s gave the error %v", field, err)
		}
	}
}

func TestMessagesAreChecked(t *testing.T) {
	_, bus, _ := pair(t, broadcast.NetworkOptions{})
	long := strings.Repeat("x", 256)
	many := make(map[string]string)
	for i := range 65 {
		many[fmt.Sprint(i)] = ""
	}
	for name, m := range map[string]broadcast.Message{
		"no topic":         {},
		"long topic":       {Topic: long},
		"long type":        {Topic: "topic", Type: long},
		"many headers":     {Topic: "topic", Headers: many},
		"empty header":     {Topic: "topic", Headers: map[string]string{"": "x"}},
		"long header name": {Topic: "topic", Headers: map[string]string{long: "x"}},
		"long header":      {Topic: "topic", Headers: map[string]string{"x": strings.Repeat("x", 8193)}},
	} {
		if err := bus.Publish(t.Context(), m); !errors.Is(err, broadcast.ErrInvalidMessage) {
			t.Errorf("%s: publish gave %v", name, err)
		}
		if err := bus.Enqueue(t.Context(), m); !errors.Is(err, broadcast.ErrInvalidMessage) {
			t.Errorf("%s: enqueue gave %v", name, err)
		}
	}
	if _, err := bus.Subscribe(t.Context(), "", broadcasttest.NewRecorder(nil).Handler()); !errors.Is(err, broadcast.ErrInvalidMessage) {
		t.Errorf("subscribe to no topic gave %v", err)
	}
	if _, err := bus.Subscribe(t.Context(), "topic", broadcast.Handler{}); err == nil {
		t.Error("a handler without a function was accepted")
	}
	if _, err := bus.Request(context.Background(), broadcast.Message{Topic: "topic"}); err == nil {
		t.Error("a request without an end was accepted")
	}
}

func TestTopicThatCannotDecode(t *testing.T) {
	_, publisher, subscriber := pair(t, broadcast.NetworkOptions{})
	topic, err := broadcast.NewTopic(subscriber, broadcast.TopicOptions[int]{Name: "topic"})
	if err != nil {
		t.Fatal(err)
	}
	values, gaps := make(chan int, 1), make(chan broadcast.Gap, 1)
	_, err = topic.Subscribe(t.Context(), broadcast.TopicHandler[int]{
		Value: func(_ context.Context, value int, _ broadcast.Message) error { values <- value; return nil },
		Gap:   func(_ context.Context, gap broadcast.Gap) { gaps <- gap },
	})
	if err != nil {
		t.Fatal(err)
	}
	publish(t, publisher, "not a number")
	publish(t, publisher, "42")
	if value := <-values; value != 42 {
		t.Errorf("got %d, want 42", value)
	}
	if gap := <-gaps; gap.Reason != broadcast.Unreadable || !gap.Covers("publisher", 1) {
		t.Errorf("got the gap %v", gap)
	}
	if got := subscriber.Stats().HandlerErrors; got != 1 {
		t.Errorf("%d handler errors, want 1", got)
	}
}

// Some web frameworks hand out strings whose bytes belong to the next request once the handler has returned.
func TestTheMemoryOfATopicMayBeReusedAfterTheCall(t *testing.T) {
	for _, call := range []string{"Subscribe", "Publish"} {
		virtualtime.Test(t, func(t *testing.T) {
			_, publisher, subscriber := pair(t, broadcast.NetworkOptions{})
			r, buffer := broadcasttest.NewRecorder(nil), []byte("topic")
			topics := map[string]string{"Subscribe": "topic", "Publish": "topic"}
			topics[call] = rueidis.BinaryString(buffer)
			if _, err := subscriber.Subscribe(t.Context(), topics["Subscribe"], r.Handler()); err != nil {
				t.Fatal(err)
			}
			if err := publisher.Publish(t.Context(), broadcast.Message{Topic: topics["Publish"], Payload: []byte("one")}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			copy(buffer, "other")
			publish(t, publisher, "two")
			synctest.Wait()
			if got := payloads(r); !slices.Equal(got, []string{"one", "two"}) {
				t.Errorf("after %s, the subscriber got %q", call, got)
			}
		})
	}
}
