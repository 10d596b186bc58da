package broadcasttest

import (
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
)

// This file has the faults in which a broker answers, but may not accept messages.

// WriteRefuser is a Harness whose broker can refuse all messages while its connections stay up, until accept is called.
type WriteRefuser interface {
	RefuseWrites(t testing.TB) (accept func())
}

// MemberStopper is a Harness with three brokers. StopMember stops one that the topic depends on, and it stays down.
type MemberStopper interface {
	StopMember(t testing.TB, topic string)
}

// refusesWrites: a publisher and a node that only listens both notice the refusal, and its end. Nothing is lost.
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

// oneOfThreeStops: the other two brokers accept and deliver messages, also for a node that starts meanwhile.
func (s *suite) oneOfThreeStops(stopper MemberStopper) {
	s.takeover("one-of-three-stops", stopper.StopMember)
}
