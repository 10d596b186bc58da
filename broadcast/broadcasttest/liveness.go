package broadcasttest

import (
	"errors"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
)

// This file has the faults in which a connection works, but a subscription still receives nothing.

// ReadForbidder is a Harness whose broker can deny the permission to read a topic, until allow is called. The denial
// must also apply to existing subscriptions. The permission to publish should stay.
type ReadForbidder interface {
	ForbidReading(t testing.TB, topic string) (allow func())
}

// Promoter is a Harness whose broker can hand a topic over to another server, as in a planned failover. The old server
// keeps running. Promote returns when a new node would find the new server.
type Promoter interface {
	Promote(t testing.TB, topic string)
}

// Remover is a Harness whose broker can remove the server of a topic from its cluster. The server keeps running, and
// keeps its connections. Remove returns when a new node would find another server.
type Remover interface {
	Remove(t testing.TB, topic string)
}

// refusedRead revokes the permission to read a topic. An existing subscription must have an open gap until the
// permission returns, and a new Subscribe must fail with ErrRejected.
func (s *suite) refusedRead(forbidder ReadForbidder) {
	topic, l, r := s.topic(), newLedger(), NewRecorder(nil)
	publisher, subscriber := s.node(), s.node()
	subscription := s.subscribe(subscriber, topic, r)
	s.check(l.publish(s.patient(), publisher.Bus, topic, 1))
	r.AwaitPayload(s, s.config.Patience, string(numbered(1)))

	finishFencing := s.fencingUnder("refused-read", r)
	allow := forbidder.ForbidReading(s, topic)
	isOpen := func(gap broadcast.Gap) bool { return gap.Open }
	r.Await(s, s.config.ReconnectWithin, "an open gap", func() bool { return slices.ContainsFunc(r.Gaps(), isOpen) })
	if _, err := s.node().Subscribe(s.patient(), topic, NewRecorder(nil).Handler()); !errors.Is(err, broadcast.ErrRejected) {
		s.Errorf("subscribe without the permission to read gave %v, want ErrRejected", err)
	}
	// Ignore the error: some brokers also require the permission to read from publishers.
	_ = l.publish(s.patient(), publisher.Bus, topic, 2)
	if gaps := r.Gaps(); subscription.Live() || len(gaps) > slices.IndexFunc(gaps, isOpen)+1 {
		s.Errorf("a subscription that may not read has not stayed down: %v", gaps)
	}

	allow()
	r.Await(s, s.config.ReconnectWithin, "the gap to close", subscription.Live)
	s.check(l.publish(s.patient(), publisher.Bus, topic, 3))
	r.AwaitPayload(s, s.config.Patience, string(numbered(3)))
	finishFencing()
	s.balance(l, "refused-read", r)
}

// plannedFailover checks that all nodes follow a failover in which the old server keeps running.
func (s *suite) plannedFailover(promoter Promoter) { s.takeover("planned-failover", promoter.Promote) }

// serverRemoved checks that all nodes leave a server that is removed from its cluster but keeps running.
func (s *suite) serverRemoved(remover Remover) { s.takeover("server-removed", remover.Remove) }

// takeover checks that all nodes leave a replaced server that still answers. Nodes that stayed on the old server would
// still receive each other's messages, so the check is that a new node receives their messages.
func (s *suite) takeover(fault string, cause func(testing.TB, string)) {
	s.underFault(fault, func(topic string, publishers, _ []node) {
		cause(s, topic)
		s.flowing(s.config.ReconnectWithin, 10, publishers, s.listen(s.node(), topic))
	})
}
