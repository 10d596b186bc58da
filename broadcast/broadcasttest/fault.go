package broadcasttest

import (
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A Fault describes the running scenario to the function that injects a fault for [RunFault].
type Fault struct {
	testing.TB
	Harness Harness
	// Topic is the topic on which the scenario publishes.
	Topic string
	// Publishers and Subscribers are the transports of the scenario's nodes.
	Publishers, Subscribers []broadcast.Transport
}

// An Outcome counts the messages of a scenario, summed over all subscribers. Reported counts the lost messages that a
// gap covered, so Published = Delivered + Reported.
type Outcome struct{ Published, Delivered, Reported int }

// RunFault tests a fault that only one transport has, in the same way as [Run] tests the common faults. It calls cause
// while messages are being published. cause injects the fault, and returns when the fault is over. The test fails
// unless delivery resumes within Config.ReconnectWithin, and every message is delivered or reported as lost.
func RunFault(t *testing.T, config Config, name string, cause func(Fault)) Outcome {
	t.Helper()
	var a account
	config.withDefaults(t).run(t, func(s *suite) {
		a = s.underFault(name, func(topic string, publishers, subscribers []node) {
			transport := func(n node) broadcast.Transport { return n.transport }
			cause(Fault{
				TB: s.T, Harness: s.harness, Topic: topic,
				Publishers: lists.Map(publishers, transport), Subscribers: lists.Map(subscribers, transport),
			})
		})
	})
	return Outcome{Published: a.published, Delivered: a.delivered, Reported: a.reported}
}
