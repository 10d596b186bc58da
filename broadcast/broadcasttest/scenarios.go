package broadcasttest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/goleak"

	"github.com/go-nearcache/nearcache/broadcast"
)

// subscribeIsLive checks that a message published right after Subscribe returns is delivered.
func (s *suite) subscribeIsLive() {
	publisher, subscriber := s.node(), s.node()
	for i := range 10 {
		topic, payload := s.topic(), fmt.Sprintf("first %d", i)
		r := s.listen(subscriber, topic)
		s.publish(publisher, topic, payload)
		r.AwaitPayload(s, s.config.Patience, payload)
	}
}

// order publishes from several goroutines on several nodes. It checks that every message arrives exactly once, and in
// its publisher's order.
func (s *suite) order() {
	const publishers, goroutines, messages = 3, 4, 100
	topic := s.topic()
	subscriber := s.node(tolerate(s.config.Patience))
	r := s.listen(subscriber, topic)
	var running sync.WaitGroup
	for range publishers {
		n := s.node()
		for g := range goroutines {
			running.Go(func() {
				for i := range messages {
					m := broadcast.Message{Topic: topic, Payload: fmt.Appendf(nil, "%d %d", g, i)}
					if err := n.Publish(s.patient(), m); err != nil {
						s.Errorf("publish: %v", err)
						return
					}
				}
			})
		}
	}
	running.Wait()
	r.Await(s, s.config.Patience, "all messages", func() bool {
		return r.count() >= publishers*goroutines*messages || lost(closedGaps(r.Gaps()))
	})
	r.checkOrder(s)
	if got := r.count(); got != publishers*goroutines*messages {
		s.Errorf("%d messages were delivered on a healthy network, want %d; gaps: %v",
			got, publishers*goroutines*messages, r.Gaps())
	}
	type source struct {
		origin    string
		goroutine string
	}
	last := make(map[source]int)
	for _, m := range r.Messages() {
		var i int
		goroutine, number, _ := strings.Cut(string(m.Payload), " ")
		_, _ = fmt.Sscan(number, &i)
		from := source{m.Origin, goroutine}
		if before, seen := last[from]; seen && i <= before {
			s.Fatalf("message %d of goroutine %s came after %d", i, goroutine, before)
		}
		last[from] = i
	}
}

// lost reports whether gaps contains any gap other than NewOrigin, which is normal when nodes first meet.
func lost(gaps []broadcast.Gap) bool {
	return slices.ContainsFunc(gaps, func(g broadcast.Gap) bool { return g.Reason != broadcast.NewOrigin })
}

// packing checks that messages from Enqueue are batched into few frames, and all arrive in order.
func (s *suite) packing() {
	const messages = 5000
	topic := s.topic()
	// Block the transport until all messages are queued. Otherwise a fast transport would send each message alone.
	release := make(chan struct{})
	publisher, subscriber := s.node(func(o *broadcast.Options) { o.Transport = &held{o.Transport, release} }), s.node()
	r := s.listen(subscriber, topic)
	for i := range messages {
		err := publisher.Enqueue(s.patient(), broadcast.Message{Topic: topic, Payload: fmt.Append(nil, i)})
		if errors.Is(err, broadcast.ErrOutboxFull) {
			s.Fatalf("the outbox was full after %d messages", i)
		}
		s.check(err)
	}
	close(release)
	s.check(publisher.Flush(s.patient()))
	r.Await(s, s.config.Patience, "all messages", func() bool { return r.count() == messages })
	r.checkOrder(s)
	if frames := publisher.Stats().FramesSent; frames > messages/4 {
		s.Errorf("%d messages took %d frames: they were not packed", messages, frames)
	}
}

// A held transport blocks each Send until the channel released is closed.
type held struct {
	broadcast.Transport
	released chan struct{}
}

func (h *held) Send(ctx context.Context, frame broadcast.Frame) error {
	select {
	case <-h.released:
		return h.Transport.Send(ctx, frame)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// ownMessages checks that a bus's own messages reach only its subscriptions with ReceiveOwn.
func (s *suite) ownMessages() {
	topic := s.topic()
	n, other := s.node(), s.node()
	quiet, loud := s.listen(n, topic), s.listen(n, topic, broadcast.ReceiveOwn())
	s.publish(n, topic, "own")
	s.publish(other, topic, "foreign")
	for _, r := range []*Recorder{quiet, loud} {
		r.AwaitPayload(s, s.config.Patience, "foreign")
	}
	loud.AwaitPayload(s, s.config.Patience, "own")
	if quiet.has("own") {
		s.Error("a subscription without ReceiveOwn got its own bus's message")
	}
}

// fields checks that every field of a Message reaches the subscriber.
func (s *suite) fields() {
	topic := s.topic()
	publisher, subscriber := s.node(), s.node()
	r := s.listen(subscriber, topic)
	sent := broadcast.Message{
		Topic: topic, Type: "price", Version: 3,
		Headers: map[string]string{"tenant": "α", "empty": ""},
		Payload: []byte{0, 1, 0xff, '\r', '\n', 0},
	}
	start := time.Now()
	for range 2 {
		s.check(publisher.Publish(s.patient(), sent))
	}
	r.Await(s, s.config.Patience, "two messages", func() bool { return r.count() == 2 })
	for i, got := range r.Messages() {
		if got.Topic != topic || got.Type != sent.Type || got.Version != sent.Version || !bytes.Equal(got.Payload, sent.Payload) {
			s.Errorf("got %+v, want %+v", got, sent)
		}
		for name, value := range sent.Headers {
			if other, ok := got.Headers[name]; !ok || other != value {
				s.Errorf("header %q is %q, want %q", name, other, value)
			}
		}
		if got.Origin != publisher.Origin() || got.Epoch != publisher.Epoch() || got.Seq != uint64(i+1) {
			s.Errorf("message %d has the ID %s, want %s/%d/%d", i, got.ID(), publisher.Origin(), publisher.Epoch(), i+1)
		}
		if got.Time.Before(start.Add(-time.Second)) || got.Time.After(time.Now().Add(time.Second)) {
			s.Errorf("message %d is of %v, published at %v", i, got.Time, start)
		}
	}
}

// traceContext checks that the publisher's trace context and baggage reach the handler.
func (s *suite) traceContext() {
	topic := s.topic()
	publisher, subscriber := s.node(), s.node()
	r := NewRecorder(nil)
	member := make(chan string, 1)
	handler := r.Handler()
	record := handler.Message
	handler.Message = func(ctx context.Context, m broadcast.Message) error {
		member <- baggage.FromContext(ctx).Member("tenant").Value()
		return record(ctx, m)
	}
	_, err := subscriber.Subscribe(s.patient(), topic, handler)
	s.check(err)
	state, err := trace.ParseTraceState("vendor=value")
	s.check(err)
	span := trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1, 2, 3}, SpanID: trace.SpanID{4, 5}, TraceFlags: trace.FlagsSampled, TraceState: state,
	})
	bag, err := baggage.Parse("tenant=acme")
	s.check(err)
	ctx := baggage.ContextWithBaggage(trace.ContextWithSpanContext(s.patient(), span), bag)
	s.check(publisher.Publish(ctx, broadcast.Message{Topic: topic, Payload: []byte("traced")}))
	r.AwaitPayload(s, s.config.Patience, "traced")
	headers := r.Messages()[0].Headers
	if !strings.Contains(headers["traceparent"], span.TraceID().String()) || headers["tracestate"] != "vendor=value" {
		s.Errorf("headers are %v, want the trace %v", headers, span.TraceID())
	}
	if got := <-member; got != "acme" {
		s.Errorf("the baggage in the handler's context is %q, want %q", got, "acme")
	}
}

// sizeLimit checks that a message near the size limit is delivered. A larger message must fail with ErrTooLarge, and
// cause no gap.
func (s *suite) sizeLimit() {
	topic := s.topic()
	publisher, subscriber := s.node(), s.node(tolerate(s.config.Patience))
	r := s.listen(subscriber, topic)
	limit := publisher.Capabilities().MaxFrame
	if limit == 0 || limit > 1<<20 {
		limit = 1 << 20
	}
	largest := strings.Repeat("x", limit-512)
	s.publish(publisher, topic, largest)
	r.AwaitPayload(s, s.config.Patience, largest)
	err := publisher.Publish(s.patient(), broadcast.Message{Topic: topic, Payload: make([]byte, limit)})
	if !errors.Is(err, broadcast.ErrTooLarge) {
		s.Errorf("a message of %d bytes gave the error %v, want ErrTooLarge", limit, err)
	}
	s.publish(publisher, topic, "after")
	r.AwaitPayload(s, s.config.Patience, "after")
	if lost(closedGaps(r.Gaps())) {
		s.Errorf("a refused message made a gap: %v", r.Gaps())
	}
}

// badFrames sends invalid frames. The subscriber must count them, report a gap for each frame that may have carried
// messages, and keep working.
func (s *suite) badFrames() {
	topic := s.topic()
	publisher, subscriber := s.node(), s.node()
	r := s.listen(subscriber, topic)
	s.publish(publisher, topic, "before")
	r.AwaitPayload(s, s.config.Patience, "before")

	raw := s.harness.Transport(s)
	s.Cleanup(func() { _ = raw.Close(context.Background()) })
	future := append([]byte("nc\x1f"), make([]byte, 64)...) // the highest version that a frame can have
	text := append([]byte("nc\x20"), make([]byte, 64)...)
	corrupted := append([]byte("nc\x01\x01"), make([]byte, 64)...)
	for _, frame := range [][]byte{
		[]byte("hello"), {0}, []byte(`{"json": true}`), text, // not frames of this library
		[]byte("nc\x01"), // truncated
		future,
		corrupted,
	} {
		s.check(raw.Send(s.patient(), broadcast.Frame{Topic: topic, Data: frame}))
	}
	s.publish(publisher, topic, "after")
	r.AwaitPayload(s, s.config.Patience, "after")
	r.Await(s, s.config.Patience, "counts of the bad frames", func() bool {
		refused := subscriber.Stats().Refused
		return refused.Foreign >= 4 && refused.Truncated >= 1 && refused.Future >= 1 && refused.Corrupted >= 1
	})
	r.Await(s, s.config.Patience, "three gaps for unreadable frames", func() bool {
		unreadable := 0
		for _, gap := range r.Gaps() {
			if gap.Reason == broadcast.Unreadable {
				unreadable++
			}
		}
		return unreadable == 3
	})
}

// manyTopics subscribes one bus to many topics, and checks that each subscription gets only its topic's messages.
func (s *suite) manyTopics() {
	publisher, subscriber := s.node(), s.node()
	topics := make([]string, s.config.Topics)
	recorders := make([]*Recorder, s.config.Topics)
	for i := range topics {
		topics[i] = s.topic()
		recorders[i] = s.listen(subscriber, topics[i])
	}
	for _, topic := range topics {
		s.check(publisher.Enqueue(s.patient(), broadcast.Message{Topic: topic, Payload: []byte(topic)}))
	}
	s.check(publisher.Flush(s.patient()))
	for i, r := range recorders {
		r.AwaitPayload(s, s.config.Patience, topics[i])
		if n := r.count(); n != 1 {
			s.Errorf("%d messages on %s, want 1", n, topics[i])
		}
	}
}

// manyNodes checks that every node of a large fleet gets the message of every other node.
func (s *suite) manyNodes() {
	topic := s.topic()
	nodes := make([]node, s.config.Nodes)
	recorders := make([]*Recorder, s.config.Nodes)
	for i := range nodes {
		// Send few heartbeats, because each goes to all nodes.
		nodes[i] = s.node(func(o *broadcast.Options) { o.Heartbeat = time.Minute })
		recorders[i] = s.listen(nodes[i], topic)
	}
	if gatherer, ok := s.harness.(Gatherer); ok {
		gatherer.Gather(s)
	}
	for _, n := range nodes {
		s.publish(n, topic, n.Origin())
	}
	for i, r := range recorders {
		r.Await(s, s.config.Patience, fmt.Sprintf("everybody's message on node %d", i), func() bool {
			return r.count() >= len(nodes)-1
		})
		r.checkOrder(s)
		if r.has(nodes[i].Origin()) {
			s.Errorf("node %d got its own message", i)
		}
	}
	s.closeAll(nodes)
}

// unsubscribe checks that a closed subscription gets no more messages, that other subscriptions continue, and that the
// topic can be subscribed again.
func (s *suite) unsubscribe() {
	topic := s.topic()
	publisher, subscriber := s.node(), s.node()
	first, second := NewRecorder(nil), NewRecorder(nil)
	closing := s.subscribe(subscriber, topic, first)
	remaining := s.subscribe(subscriber, topic, second)
	s.publish(publisher, topic, "one")
	first.AwaitPayload(s, s.config.Patience, "one")
	second.AwaitPayload(s, s.config.Patience, "one")
	for range 2 {
		s.check(closing.Close(s.patient()))
	}
	s.publish(publisher, topic, "two")
	second.AwaitPayload(s, s.config.Patience, "two")
	s.check(remaining.Close(s.patient()))
	s.publish(publisher, topic, "three")
	third := s.listen(subscriber, topic)
	s.publish(publisher, topic, "four")
	third.AwaitPayload(s, s.config.Patience, "four")
	if first.has("two") || first.has("four") || second.has("three") || second.has("four") || third.has("two") {
		s.Error("a message was delivered to a subscription that was not there")
	}
}

// slowHandler checks that a blocked handler delays no other subscription, and that its dropped messages are reported.
func (s *suite) slowHandler() {
	slow, fast := s.topic(), s.topic()
	publishers, subscribers, recorders := s.crew(slow)
	publisher, subscriber, unblocked := publishers[0], subscribers[0], recorders[0]
	release := make(chan struct{})
	let := sync.OnceFunc(func() { close(release) })
	s.Cleanup(let)
	blocked := NewRecorder(func(broadcast.Message) { <-release })
	s.subscribe(subscriber, slow, blocked, broadcast.QueueLimit(10, 0))
	other := s.listen(subscriber, fast)

	l := newLedger()
	const messages = 200
	for n := range uint64(messages) {
		s.check(l.publish(s.patient(), publisher.Bus, slow, n+1))
	}
	s.publish(publisher, fast, "passed")
	other.AwaitPayload(s, s.config.Patience, "passed")
	unblocked.Await(s, s.config.Patience, "all messages beside the blocked handler", func() bool {
		return unblocked.count() == messages
	})
	s.unfenced(blocked, "while the handler was blocked")
	let()
	s.fenced(blocked)
	a := s.balance(l, "slow-handler", append(recorders, blocked)...)
	if stats := subscriber.Stats(); a.reported == 0 || stats.Gaps[broadcast.Overflow] == 0 || stats.Overflowed == 0 {
		s.Errorf("a queue of 10 messages took %d without an overflow", messages)
	}
	s.closeAll(append(publishers, subscribers...))
}

// presence checks that Bus.Presence lists a topic's subscribers, and removes a node that closes or unsubscribes.
func (s *suite) presence() {
	topic := s.topic()
	// nodes[0] never times out a node during the test, so only an announced departure shortens its list.
	nodes := []node{s.node(tolerate(2 * s.config.Patience)), s.node(), s.node()}
	r := s.listen(nodes[0], topic)
	var goodbyeEnded time.Time // when Bus.Close finished announcing the departure; it calls Handler.Closed next
	leaving := NewRecorder(nil).Handler()
	leaving.Closed = func() { goodbyeEnded = time.Now() }
	_, err := nodes[1].Subscribe(s.patient(), topic, leaving)
	s.check(err)
	last := s.subscribe(nodes[2], topic, NewRecorder(nil))
	silent := "" // the origin of a node that failed to announce its departure in time
	await := func(what string, want ...node) {
		s.Helper()
		var origins []string
		for _, n := range want {
			origins = append(origins, n.Origin())
		}
		slices.Sort(origins)
		r.Await(s, s.config.Patience, what, func() bool {
			var present []string
			for _, p := range nodes[0].Presence(topic) {
				if p.Origin != silent {
					present = append(present, p.Origin)
				}
			}
			return slices.Equal(present, origins)
		})
	}
	await("three nodes present", nodes...)
	began := time.Now()
	s.closeBus(nodes[1].Bus)
	// Close stops trying to announce the departure after 1 s. Other nodes must then notice the missing heartbeats,
	// which nodes[2] does in time.
	if goodbyeEnded.Sub(began) >= time.Second {
		silent = nodes[1].Origin()
		r.Await(s, s.config.Patience, "a silent node gone", func() bool {
			return !slices.ContainsFunc(nodes[2].Presence(topic), func(p broadcast.Presence) bool { return p.Origin == silent })
		})
	}
	await("one of three gone", nodes[0], nodes[2])
	s.check(last.Close(s.patient()))
	await("a node without a subscription gone", nodes[0])
}

// unusedTopic checks that a publisher can publish again without a gap after its heartbeats have stopped.
func (s *suite) unusedTopic() {
	const rested = 8 // frames until the heartbeats stop: one message and seven heartbeats
	topic := s.topic()
	publisher := s.node(func(o *broadcast.Options) { o.Heartbeat = 10 * time.Millisecond })
	r := s.listen(s.node(tolerate(s.config.Patience)), topic)
	s.publish(publisher, topic, "before")
	r.Await(s, s.config.Patience, "the last heartbeat", func() bool { return publisher.Stats().FramesSent >= rested })
	s.publish(publisher, topic, "after")
	if r.AwaitPayload(s, s.config.Patience, "after"); r.count() != 2 || lost(closedGaps(r.Gaps())) {
		s.Errorf("want two messages and no gap, got %s", r.summary())
	}
}

// requests checks that Bus.Request collects the subscribers' replies, and names the subscriber that does not reply.
func (s *suite) requests() {
	topic := s.topic()
	var asking node
	var silent string
	var r *Recorder
	for i := range 4 {
		n := s.node(tolerate(s.config.Patience))
		handler := broadcast.Handler{Message: func(ctx context.Context, m broadcast.Message) error {
			return n.Reply(ctx, m, broadcast.Message{Payload: []byte("here: " + n.Origin())})
		}}
		switch i {
		case 0: // sends the request, and subscribes so that it knows the other subscribers
			asking, r = n, NewRecorder(nil)
			handler = r.Handler()
		case 3: // subscribes, but never replies
			silent = n.Origin()
			handler.Message = func(context.Context, broadcast.Message) error { return nil }
		}
		_, err := n.Subscribe(s.patient(), topic, handler)
		s.check(err)
	}
	r.Await(s, s.config.Patience, "four nodes present", func() bool { return len(asking.Presence(topic)) == 4 })
	deadline := time.Second
	for { // retry with a doubled deadline, because a busy machine may need longer
		ctx, cancel := context.WithTimeout(context.Background(), deadline)
		replies, err := asking.Request(ctx, broadcast.Message{Topic: topic, Payload: []byte("who is there?")})
		cancel()
		if len(replies.Messages) == 2 && slices.Equal(replies.Missing, []string{silent}) {
			return
		}
		if deadline *= 2; deadline > s.config.Patience || err != nil && !errors.Is(err, context.DeadlineExceeded) {
			s.Fatalf("%d replies, missing %v, error %v; want 2, missing only %s", len(replies.Messages), replies.Missing, err, silent)
		}
	}
}

// close closes buses under traffic. Close must succeed, be idempotent, make later calls fail with ErrClosed, and leak
// no goroutine.
func (s *suite) close() {
	before := goleak.IgnoreCurrent()
	topic := s.topic()
	publisher, subscriber := s.node(), s.node()
	r := s.listen(subscriber, topic)
	t := s.traffic(topic, publisher)
	s.flowing(s.config.Patience, 20, []node{publisher}, r)
	s.closeBus(subscriber.Bus)
	s.closeBus(publisher.Bus)
	s.closeBus(publisher.Bus)
	t.end()
	if err := publisher.Publish(s.patient(), broadcast.Message{Topic: topic}); !errors.Is(err, broadcast.ErrClosed) {
		s.Errorf("publish after Close gave %v, want ErrClosed", err)
	}
	if _, err := subscriber.Subscribe(s.patient(), topic, r.Handler()); !errors.Is(err, broadcast.ErrClosed) {
		s.Errorf("subscribe after Close gave %v, want ErrClosed", err)
	}
	// Ignore the goroutines of proxies, which belong to the harness and stop with it.
	const proxy = "github.com/go-nearcache/nearcache/internal/testenv/forward.(*Forwarder)."
	ignored := []goleak.Option{before, goleak.IgnoreAnyFunction(proxy + "accept"), goleak.IgnoreAnyFunction(proxy + "join"),
		goleak.IgnoreAnyFunction(proxy + "copy"),
		// memberlist does not wait at shutdown for a running probe, which ends by itself.
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode")}
	// Retry for a while, because an in-process broker closes its side of the connections a little later.
	for deadline := time.Now().Add(s.config.ReconnectWithin); goleak.Find(ignored...) != nil; {
		if s.config.VirtualTime || time.Now().After(deadline) {
			s.check(goleak.Find(ignored...))
		}
	}
}
