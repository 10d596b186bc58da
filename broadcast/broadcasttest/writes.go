package broadcasttest

import (
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
)

// This file has the faults in which a broker is reachable, but may not accept messages.

// WriteRefuser is a Harness whose broker can refuse all messages while its connections stay up, until accept is called.
type WriteRefuser interface {
	RefuseWrites(t testing.TB) (accept func())
}

// MemberStopper is a Harness with a cluster of three brokers. StopMember permanently stops a broker that the topic
// depends on.
type MemberStopper interface {
	StopMember(t testing.TB, topic string)
}

// refusesWrites checks that SendError reports a broker that refuses messages, and clears afterwards, on both a
// publisher and a node that only subscribes. A transport with replay must lose nothing.
func (s *suite) refusesWrites(refuser WriteRefuser) {
	s.replays(s.underFault("refuses-writes", func(topic string, publishers, _ []node) {
		listener := s.node()
		r, nodes := s.listen(listener, topic), []node{publishers[0], listener}
		func() {
			defer refuser.RefuseWrites(s)()
			for _, n := range nodes {
				r.Await(s, s.config.Patience, "a SendError other than ErrRejected", func() bool {
					err := n.SendError(topic)
					return err != nil && !errors.Is(err, broadcast.ErrRejected)
				})
			}
		}()
		for _, n := range nodes {
			r.Await(s, s.config.ReconnectWithin, "SendError to end", func() bool { return n.SendError(topic) == nil })
		}
	}))
}

// oneOfThreeStops checks that two of three brokers still accept and deliver messages, also for a node that starts
// later.
func (s *suite) oneOfThreeStops(stopper MemberStopper) {
	s.takeover("one-of-three-stops", stopper.StopMember)
}
