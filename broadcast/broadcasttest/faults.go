package broadcasttest

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

// brokerRestart stops and restarts the broker under traffic.
func (s *suite) brokerRestart(broker Stopper) {
	s.underFault("broker-restart", func(string, []node, []node) {
		broker.Stop(s)
		broker.Start(s)
	})
}

// outbox checks the send queue while the broker is down. Messages must wait up to the queue's limit, fail after their
// timeout, and otherwise be sent when the broker is back.
func (s *suite) outbox(broker Stopper) {
	const room = 50
	topic := s.topic()
	small := func(o *broadcast.Options) { o.OutboxMessages = room }
	publisher, subscriber := s.node(small), s.node()
	hasty := s.node(func(o *broadcast.Options) { o.OutboxTimeout = 200 * time.Millisecond })
	r := s.listen(subscriber, topic)
	for _, n := range []node{publisher, hasty} {
		// A busy machine may miss the short OutboxTimeout even with a healthy broker.
		r.Await(s, s.config.Patience, "a message to be accepted", func() bool {
			return n.Publish(s.patient(), broadcast.Message{Topic: topic, Payload: []byte("before " + n.Origin())}) == nil
		})
		r.AwaitPayload(s, s.config.Patience, "before "+n.Origin())
	}
	broker.Stop(s)
	s.unfenced(r, "while the broker was stopped")
	patient, giveUp := context.WithCancel(s.patient())
	var asking sync.WaitGroup
	asking.Go(func() { _, _ = subscriber.Request(patient, broadcast.Message{Topic: topic}) })

	err := hasty.Publish(s.patient(), broadcast.Message{Topic: topic, Payload: []byte("hasty")})
	if !errors.Is(err, broadcast.ErrUndelivered) {
		s.Errorf("publish to a broker that is away gave %v, want ErrUndelivered", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	err = publisher.Publish(ctx, broadcast.Message{Topic: s.topic(), Payload: []byte("given up")})
	cancel()
	if !errors.Is(err, broadcast.ErrUndelivered) || !errors.Is(err, context.DeadlineExceeded) {
		s.Errorf("publish with a context that ended gave %v, want ErrUndelivered and DeadlineExceeded", err)
	}
	_, _ = subscriber.Request(ctx, broadcast.Message{Topic: topic})
	if patient.Err() != nil {
		s.Error("a Request whose context had ended waited for another Request")
	}
	giveUp()
	asking.Wait()
	taken := 0
	for ; taken <= 2*room; taken++ {
		m := broadcast.Message{Topic: topic, Payload: fmt.Appendf(nil, "waiting %d", taken)}
		if err = publisher.Enqueue(s.patient(), m); err != nil {
			break
		}
	}
	if !errors.Is(err, broadcast.ErrOutboxFull) || taken > room || taken < room-1 {
		s.Errorf("an outbox for %d messages took %d and then gave %v, want ErrOutboxFull", room, taken, err)
	}
	if waiting := publisher.Stats().Outbox; waiting > room {
		s.Errorf("%d messages wait in an outbox for %d", waiting, room)
	}

	broker.Start(s)
	if err := publisher.Flush(s.patient()); err != nil {
		s.Errorf("flush after the broker came back: %v", err)
	}
	s.publish(publisher, topic, "after")
	// The subscriber may reconnect later than the publisher. It then gets a gap instead of the queued messages.
	r.Await(s, s.config.ReconnectWithin, "the messages that waited, or a gap", func() bool {
		return r.has("after") && r.has(fmt.Sprintf("waiting %d", taken-1)) || lost(closedGaps(r.Gaps()))
	})
	r.checkOrder(s)
}

func closedGaps(gaps []broadcast.Gap) []broadcast.Gap {
	return slices.DeleteFunc(slices.Clone(gaps), func(gap broadcast.Gap) bool { return !gap.MustFlush() })
}

// connectionsBroken breaks all connections at once, three times.
func (s *suite) connectionsBroken(breaker Breaker) {
	s.severalTimes(3, "connections-broken", breaker.Break)
}

// severalTimes injects a fault repeatedly, each time as soon as delivery has resumed.
func (s *suite) severalTimes(times int, fault string, cause func(testing.TB)) {
	s.underFault(fault, func(topic string, publishers, _ []node) {
		watch := s.listen(publishers[0], topic, broadcast.ReceiveOwn())
		for range times {
			cause(s)
			s.flowing(s.config.ReconnectWithin, 10, publishers, watch)
		}
	})
}

// isolation cuts off one subscriber of a large fleet while messages are published. With replay, that subscriber must
// get all messages afterwards.
func (s *suite) isolation(isolator Isolator) {
	s.config.FaultNodes = max(s.config.FaultNodes, s.config.Nodes)
	s.replays(s.underFault("isolation", func(topic string, publishers, subscribers []node) {
		s.whileCutOff(topic, publishers, func() func() { return isolator.Isolate(s, subscribers[0].transport) })
	}))
}

// whileCutOff starts a fault with begin, waits until an unaffected node has received 100 messages from each publisher,
// and then ends the fault.
func (s *suite) whileCutOff(topic string, publishers []node, begin func() (heal func())) {
	watch := s.listen(publishers[1], topic, broadcast.ReceiveOwn())
	heal := begin()
	s.flowing(s.config.Patience, 100, publishers, watch)
	heal()
}

// blackHole drops one subscriber's packets without closing its connections. A transport with Capabilities.Signals must
// notice the dead connection by itself.
func (s *suite) blackHole(holer BlackHoler) {
	s.underFault("black-hole", func(topic string, publishers, subscribers []node) {
		r := NewRecorder(nil)
		subscription := s.subscribe(subscribers[0], topic, r)
		fallen := time.Now()
		heal := holer.BlackHole(s, subscribers[0].transport)
		defer heal()
		if !subscribers[0].Capabilities().Signals {
			s.whileCutOff(topic, publishers, func() func() { return heal })
			return
		}
		r.Await(s, s.config.ReconnectWithin, "the black hole to be noticed", func() bool { return !subscription.Live() })
		s.Logf("transport=%s fault=black-hole noticed after %v", s.config.Name, time.Since(fallen).Round(time.Millisecond))
	})
}

// nameMoves points the broker's name to another server twice, while the old server keeps running.
func (s *suite) nameMoves(mover Mover) {
	s.severalTimes(2, "name-moves", mover.Move)
}

// alarm makes the broker run out of memory or disk space for a while. A transport with replay must lose nothing.
func (s *suite) alarm(alarmer Alarmer) {
	s.replays(s.underFault("alarm", func(topic string, publishers, _ []node) {
		end := alarmer.Alarm(s)
		defer end()
		// Publish for a second, so that messages run into the alarm. Ignore the results: some brokers refuse, some do
		// not answer, and on some the alarm does not affect the transport.
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		for ctx.Err() == nil {
			_ = publishers[0].Publish(ctx, broadcast.Message{Topic: s.topic()})
		}
	}))
}

// tooLarge gives the broker a lower size limit than the transport declares. An oversized message must fail with
// ErrTooLarge, and must not cause the loss of other messages.
func (s *suite) tooLarge(narrower Narrower) {
	limit := s.config.SizeLimit
	restore := sync.OnceFunc(narrower.Narrow(s, limit))
	defer restore()
	vary := s.config.Options
	s.config.Options = func(o *broadcast.Options) {
		o.MaxFrameBytes = max(1<<20, 2*limit) // so that the broker refuses the message, not the bus
		if vary != nil {
			vary(o)
		}
	}
	large := make([]byte, limit)
	_, _ = rand.Read(large) // random bytes, because some transports compress
	a := s.underFault("too-large", func(topic string, publishers, _ []node) {
		for range 3 {
			start := time.Now()
			err := publishers[0].Publish(s.patient(), broadcast.Message{Topic: topic, Payload: large})
			if !errors.Is(err, broadcast.ErrTooLarge) {
				s.Errorf("a message that the broker refuses gave %v after %v, want ErrTooLarge", err, time.Since(start))
			}
		}
		if fits := publishers[0].MaxPayload(topic); fits >= limit {
			s.Errorf("after the refusal %d bytes are said to fit, want less than %d", fits, limit)
		}
	})
	if a.reported > 0 {
		s.Errorf("%d messages were lost for one that was too large", a.reported)
	}
	if os.Getenv(faultNodesVariable) == "" {
		s.Logf("transport=%s fault=limit-raised takes a minute, and runs only with %s", s.config.Name, faultNodesVariable)
		return
	}
	n, m := s.node(), broadcast.Message{Topic: s.topic(), Payload: large}
	_ = n.Publish(s.patient(), m) // this refusal teaches the node the limit
	restore()
	NewRecorder(nil).Await(s, time.Minute+s.config.Patience, "the raised limit to be noticed", func() bool { return n.Publish(s.patient(), m) == nil })
}

// credentialsEnd expires the credentials of all nodes. After the renewal, the nodes must reconnect and send the
// messages that were published meanwhile.
func (s *suite) credentialsEnd(expirer Expirer) {
	s.replays(s.underFault("credentials-end", func(_ string, publishers, subscribers []node) {
		renew := expirer.Expire(s)
		s.each(append(publishers, subscribers...), func(_ int, n node) { s.turnedOut(n) })
		// This message must be retried until the credentials are renewed.
		m := broadcast.Message{Topic: s.topic()}
		s.check(publishers[0].Enqueue(s.patient(), m))
		retries := publishers[0].Stats().Retries
		look := time.Tick(time.Millisecond)
		for deadline := time.Now().Add(s.config.Patience); publishers[0].Stats().Retries < retries+5; <-look {
			if time.Now().After(deadline) {
				s.Fatal("what is published when the credentials have ended is not tried again")
			}
		}
		renew()
		if err := publishers[0].Flush(s.patient()); err != nil {
			s.Errorf("what was published between the end of the credentials and their renewal gave %v", err)
		}
	}))
}

// replays fails the test if a transport with replay has lost a message, or has reported a loss.
func (s *suite) replays(a account) {
	s.Helper()
	if s.replay && (a.reported > 0 || lost(closedGaps(a.gaps))) {
		s.Errorf("a transport with replay reported %d messages lost, and the gaps %v", a.reported, closedGaps(a.gaps))
	}
}

// turnedOut waits until a node whose credentials have expired fails to send a frame.
func (s *suite) turnedOut(n node) {
	s.Helper()
	ctx := s.patient()
	for {
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		err := n.transport.Send(attempt, broadcast.Frame{Topic: "turned-out", Data: []byte("frame")})
		cancel()
		if err != nil {
			return
		}
		if ctx.Err() != nil {
			s.Fatal("a node whose credentials have ended can still send")
		}
	}
}

// upgrade upgrades the broker to its next version under traffic.
func (s *suite) upgrade(upgrader Upgrader) {
	s.replays(s.underFault("upgrade", func(string, []node, []node) { upgrader.Upgrade(s) }))
}

// wrongClock sets the clocks of the two publishers a day ahead and a day behind, and cuts off a subscriber. The broker
// must neither refuse their messages, nor drop them before that subscriber has read them.
func (s *suite) wrongClock(harness interface {
	Skewer
	Isolator
}) {
	const day = 24 * time.Hour
	s.prepare = func(number int) { harness.Skew(s, []time.Duration{day, -day, 0}[min(number, 2)]) }
	s.replays(s.underFault("wrong-clock", func(topic string, publishers, subscribers []node) {
		s.whileCutOff(topic, publishers, func() func() { return harness.Isolate(s, subscribers[0].transport) })
	}))
}

// trim makes the broker drop its stored messages while a subscriber is cut off. The subscriber must get a gap.
func (s *suite) trim(harness interface {
	Trimmer
	Isolator
}) {
	a := s.underFault("trim", func(topic string, publishers, subscribers []node) {
		s.whileCutOff(topic, publishers, func() func() {
			heal := harness.Isolate(s, subscribers[0].transport)
			return func() {
				harness.Trim(s, topic)
				heal()
			}
		})
	})
	if a.reported == 0 {
		s.Error("messages were trimmed before they were read, and none was reported lost")
	}
}

// departedPublisher cuts off a subscriber, while a publisher that it has never seen sends one message and exits. If the
// broker stores messages, it then drops them. No later frame of that publisher can reveal the loss, but the subscriber
// must still get the message or a gap.
func (s *suite) departedPublisher(isolator Isolator) {
	topic, l := s.topic(), newLedger()
	publishers, subscribers, recorders := s.crew(topic)
	s.check(l.publish(s.patient(), publishers[0].Bus, topic, 1))
	recorders[0].AwaitPayload(s, s.config.Patience, string(numbered(1)))
	finishFencing := s.fencingUnder("departed-publisher", recorders[0])
	heal := isolator.Isolate(s, subscribers[0].transport)
	recorders[0].Await(s, s.config.Patience, "the cut to be noticed", func() bool { return !subscribers[0].Live(topic) })
	job := s.node()
	s.check(l.publish(s.patient(), job.Bus, topic, 1))
	s.closeBus(job.Bus)
	if trimmer, ok := isolator.(Trimmer); ok {
		trimmer.Trim(s, topic)
	}
	heal()
	recorders[0].Await(s, s.config.Patience, "the job's message or a flush", func() bool {
		return recorders[0].count() == 2 || slices.ContainsFunc(closedGaps(recorders[0].Gaps()), func(g broadcast.Gap) bool { return g.Covers(job.Origin(), 1) })
	})
	finishFencing()
	s.balance(l, "departed-publisher", recorders[0])
	s.closeAll(append(publishers, subscribers...))
}

// refusedTopic makes the broker refuse one of a node's two topics. The other topic must keep working, and the refused
// topic must recover once it is allowed again.
func (s *suite) refusedTopic(forbidder Forbidder) {
	allowed, refused := s.topic(), "forbidden-"+unique()
	n, other := s.node(), s.node()
	r, recovered := s.listen(n, allowed), s.listen(n, refused)
	allow := forbidder.Forbid(s, refused)
	arrives := func(r *Recorder, topic, payload string) {
		r.Await(s, s.config.Patience, payload, func() bool {
			return other.Publish(s.patient(), broadcast.Message{Topic: topic, Payload: []byte(payload)}) == nil && r.has(payload)
		})
	}
	r.Await(s, s.config.Patience, "ErrRejected", func() bool {
		return errors.Is(n.Publish(s.patient(), broadcast.Message{Topic: refused}), broadcast.ErrRejected)
	})
	s.each([]node{n, n, n}, func(role int, n node) {
		for range 20 {
			switch role {
			case 0:
				s.publish(n, allowed, "allowed")
			case 1:
				if err := n.Publish(s.patient(), broadcast.Message{Topic: refused}); !errors.Is(err, broadcast.ErrRejected) {
					s.Errorf("publish on a refused topic gave %v, want ErrRejected", err)
				}
			default:
				_, _ = other.Subscribe(s.patient(), refused, NewRecorder(nil).Handler())
				s.publish(other, allowed, "allowed")
			}
		}
	})
	arrives(r, allowed, "a message beside the refused topic")
	s.fenced(r)
	allow()
	arrives(recovered, refused, "a message on the topic that is allowed again")
	s.fenced(recovered)
}

// wrongSetup checks that Subscribe or Publish fails with ErrRejected on a misconfigured broker.
func (s *suite) wrongSetup(misconfigurer Misconfigurer) {
	topic := s.topic()
	misconfigurer.Misconfigure(s, topic)
	_, err := s.node().Subscribe(s.patient(), topic, NewRecorder(nil).Handler())
	if err = cmp.Or(err, s.node().Publish(s.patient(), broadcast.Message{Topic: topic})); !errors.Is(err, broadcast.ErrRejected) {
		s.Errorf("a wrong set-up gave %v, want ErrRejected", err)
	}
}

// loss makes the network lose and duplicate frames at random. Every lost message must be reported.
func (s *suite) loss(disturber Disturber) {
	topic := s.topic()
	publishers, subscribers, recorders := s.crew(topic)
	disturber.Disturb(s, 0.2)
	t := s.traffic(topic, publishers...)
	finishFencing := s.fencingUnder("loss-20%", recorders[0])
	const messages = 300
	patience := s.config.Patience + 2*messages*s.pace() // a large fleet publishes slowly
	s.flowing(patience, messages, publishers, recorders...)
	t.end() // keep the fault active: the heartbeats that reveal a lost last message may be lost too
	finishFencing()
	s.balance(t.ledger, "loss-20%", recorders...)
	disturber.Disturb(s, 0)
	s.closeAll(append(publishers, subscribers...))
}
