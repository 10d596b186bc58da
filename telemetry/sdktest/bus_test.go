package sdktest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/baggage"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/telemetry"
)

// addressed is a transport that knows its broker.
type addressed struct{ broadcast.Transport }

func (a addressed) Capabilities() broadcast.Capabilities {
	capabilities := a.Transport.Capabilities()
	capabilities.Address = "broker:4222"
	return capabilities
}

// A busTest runs in virtual time. Its bus records with the telemetry of its node, and hears its own messages on "topic".
type busTest struct {
	*node
	network *broadcast.Network
	bus     *broadcast.Bus
	heard   *broadcasttest.Recorder
}

func onBus(t *testing.T, test func(*testing.T, busTest)) {
	virtualtime.Test(t, func(t *testing.T) {
		f := &fleet{sdk: newSDK(t, telemetry.Options{Name: "unused"}), t: t}
		b := busTest{node: &node{fleet: f, name: "a"}, network: broadcast.NewNetwork(broadcast.NetworkOptions{}), heard: broadcasttest.NewRecorder(nil)}
		var err error
		b.bus, err = broadcast.New(broadcast.Options{Transport: addressed{b.network.Transport()}, OutboxTimeout: time.Second})
		check(t, err)
		t.Cleanup(func() { check(t, b.bus.Close(context.Background())) })
		b.Client, err = nearcache.Open(t.Context(), nearcache.Options{
			Bus: b.bus, Name: b.name, MeterProvider: f.options.MeterProvider, TracerProvider: f.options.TracerProvider, Propagator: f.options.Propagator,
		})
		check(t, err)
		t.Cleanup(b.close)
		_, err = b.bus.Subscribe(t.Context(), "topic", b.heard.Handler(), broadcast.ReceiveOwn())
		check(t, err)
		synctest.Wait()
		test(t, b)
	})
}

func TestTraceHeadersNeverFailAMessage(t *testing.T) {
	onBus(t, func(t *testing.T, b busTest) {
		own := func(n int) map[string]string {
			headers := make(map[string]string)
			for i := range n {
				headers[fmt.Sprint("own", i)] = "v"
			}
			return headers
		}
		largest, dropped := make([]byte, b.bus.MaxPayload("topic")), 0.0
		for i, c := range []struct {
			baggage int
			message broadcast.Message
			kept    []string
		}{
			{10, broadcast.Message{}, []string{"baggage", "traceparent"}},
			{9000, broadcast.Message{}, []string{"traceparent"}},
			{10, broadcast.Message{Headers: own(63)}, []string{"traceparent"}},
			{10, broadcast.Message{Headers: own(64)}, nil},
			{1000, broadcast.Message{Payload: largest}, []string{"traceparent"}},
			{10, broadcast.Message{Payload: largest, Type: strings.Repeat("t", 255)}, nil},
		} {
			member, err := baggage.NewMemberRaw("member", strings.Repeat("x", c.baggage))
			check(t, err)
			bag, err := baggage.Baggage{}.SetMember(member)
			check(t, err)
			c.message.Topic = "topic"
			check(t, b.bus.Publish(baggage.ContextWithBaggage(t.Context(), bag), c.message))
			synctest.Wait()
			headers := b.heard.Messages()[i].Headers
			if len(headers) != len(c.message.Headers)+len(c.kept) || slices.ContainsFunc(c.kept, func(name string) bool { return headers[name] == "" }) {
				t.Errorf("message %d has %d headers, want its own and %v", i, len(headers), c.kept)
			}
			if dropped += float64(2 - len(c.kept)); max(b.value("nearcache.bus.headers.dropped"), 0) != dropped {
				t.Errorf("after message %d, %v headers count as dropped, want %v", i, b.value("nearcache.bus.headers.dropped"), dropped)
			}
		}
	})
}

func TestEnqueuedMessagesCountByTheirOutcome(t *testing.T) {
	onBus(t, func(t *testing.T, b busTest) {
		sent := func() (accepted, failed int) {
			for _, line := range b.fleet.series(t) {
				if parts := seriesLine.FindStringSubmatch(line); parts[1] == "messaging.client.sent.messages" && strings.Contains(line, "name=topic") {
					count := &accepted
					if strings.Contains(line, "error.type") {
						count = &failed
					}
					_, err := fmt.Sscan(line[strings.LastIndex(line, " "):], count)
					check(t, err)
				}
			}
			return accepted, failed
		}
		enqueue := func(messages int) {
			for range messages {
				check(t, b.bus.Enqueue(t.Context(), broadcast.Message{Topic: "topic"}))
				synctest.Wait() // the first is in a frame, and the others expire behind it
			}
		}
		enqueue(2)
		b.network.Disconnect()
		enqueue(3)
		if b.bus.Flush(t.Context()) == nil {
			t.Error("the messages were not given up")
		}
		if accepted, failed := sent(); accepted != 2 || failed != 3 {
			t.Errorf("%d count as sent and %d as failed, want 2 and 3", accepted, failed)
		}
	})
}

func TestSpansNameBrokerAndMessage(t *testing.T) {
	onBus(t, func(t *testing.T, b busTest) {
		m := broadcast.Message{Topic: "topic"}
		check(t, b.bus.Publish(t.Context(), m))
		b.network.Disconnect()
		check(t, b.bus.Enqueue(t.Context(), m))
		check(t, b.bus.Enqueue(t.Context(), m))
		time.AfterFunc(100*time.Millisecond, b.network.Connect)
		check(t, b.bus.Publish(t.Context(), m)) // it waits in the outbox
		synctest.Wait()
		if len(b.heard.Messages()) != 4 {
			t.Fatalf("%d messages came, want 4", len(b.heard.Messages()))
		}
		for _, m := range b.heard.Messages() {
			const server = "server.address=broker server.port=4222"
			for _, name := range []string{"publish topic", "process topic"} {
				if !slices.ContainsFunc(b.fleet.recorder.Ended(), func(span sdktrace.ReadOnlySpan) bool {
					attributes := describe(span.Attributes())
					return span.Name() == name && strings.Contains(attributes, "messaging.message.id="+m.ID()) && strings.Contains(attributes, server)
				}) {
					t.Errorf("no span %q has the ID %s %s", name, m.ID(), server)
				}
			}
		}
	})
}

func TestLostBusShowsInTheLinkSeries(t *testing.T) {
	onBus(t, func(t *testing.T, b busTest) {
		want := func(staleness, reconnects float64) {
			t.Helper()
			time.Sleep(time.Minute)
			for metric, want := range map[string]float64{"nearcache.tracking.staleness": staleness, "nearcache.tracking.reconnects": reconnects} {
				if got := b.value(metric, "nearcache.role=bus", "server.address=broker"); got != want {
					t.Errorf("%s is %v, want %v", metric, got, want)
				}
			}
			if b.value("nearcache.tracking.mode") > 0 {
				t.Error("a client without Redis looks degraded")
			}
		}
		want(0, 0)
		b.network.Disconnect()
		want(60, 0)
		b.network.Connect()
		want(0, 1)
	})
}

func TestGapsOfACustomTopicAreCounted(t *testing.T) {
	onBus(t, func(t *testing.T, b busTest) {
		numbers, err := broadcast.NewTopic(b.bus, broadcast.TopicOptions[int]{Name: "topic"})
		check(t, err)
		stuck := broadcast.TopicHandler[int]{Value: func(ctx context.Context, _ int, _ broadcast.Message) error {
			<-ctx.Done()
			return nil
		}}
		_, err = numbers.Subscribe(t.Context(), stuck, broadcast.ReceiveOwn(), broadcast.QueueLimit(1, 0))
		check(t, err)
		flushes := b.value("nearcache.flushes")
		for _, payload := range []string{"no number", "1", "2", "3"} {
			check(t, b.bus.Publish(t.Context(), broadcast.Message{Topic: "topic", Payload: []byte(payload)}))
			synctest.Wait()
		}
		if got := b.value("nearcache.flushes"); got != flushes {
			t.Errorf("a custom topic's gaps changed the cache's flushes from %v to %v", flushes, got)
		}
		if got := b.bus.Stats().Gaps[broadcast.Unreadable]; got != 1 {
			t.Errorf("Stats has %d unreadable gaps, want 1", got)
		}
		b.network.Disconnect()
		b.network.Connect()
		for reason, want := range map[string]float64{"unreadable": 1, "overflow": 1, "reconnect": 2} {
			if got := b.value("nearcache.bus.gaps", "messaging.destination.name=topic", "nearcache.reason="+reason); got != want {
				t.Errorf("%v gaps have the reason %s, want %v", got, reason, want)
			}
		}
	})
}
