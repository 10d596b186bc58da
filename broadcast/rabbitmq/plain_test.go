package rabbitmq_test

import (
	"context"
	"crypto/rand"
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
	"github.com/go-nearcache/nearcache/internal/testenv/plaintest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func publishPlain(t *testing.T, exchange, id, payload string) {
	t.Helper()
	administer(t, func(channel *amqp.Channel) error {
		testutil.Check(t, channel.Confirm(false))
		message := amqp.Publishing{MessageId: id, Body: []byte(payload)}
		confirmation, err := channel.PublishWithDeferredConfirm(exchange, "", false, false, message)
		if err == nil && !confirmation.Wait() {
			t.Fatal("the broker refused a plain message")
		}
		return err
	})
}

func TestPlainMessages(t *testing.T) {
	for exchange, h := range map[string]*harness{
		"nearcache.bus.topic.plain":  newHarness(makeFanout),
		"nearcache.bus.stream.plain": newHarness(makeStreams),
	} {
		t.Run(exchange, func(t *testing.T) {
			plaintest.Run(t, h.Transport(t), func(payload string) { publishPlain(t, exchange, "", payload) })
		})
	}
}

// A plainNode listens on a topic, where another program also publishes.
type plainNode struct {
	*counter
	t               *testing.T
	h               *harness
	transport       broadcast.Transport
	topic, exchange string
}

func newPlainNode(t *testing.T, h *harness, topic string) plainNode {
	n := plainNode{counter: newCounter(), t: t, h: h, transport: h.Transport(t), topic: topic}
	t.Cleanup(func() { _ = n.transport.Close(context.Background()) })
	n.exchange = rabbitmq.ExchangeOf(n.transport, topic)
	_, err := n.transport.Listen(t.Context(), topic, n.counter)
	testutil.Check(t, err)
	return n
}

func (n plainNode) sendFrame(text string) {
	testutil.Check(n.t, n.transport.Send(n.t.Context(), broadcast.Frame{Topic: n.topic, Data: []byte(text)}))
	<-n.frames
}

func (n plainNode) hearPlain(id string) {
	publishPlain(n.t, n.exchange, id, "plain")
	<-n.frames
}

// outage cuts the node off, and checks the gap that reports its return.
func (n plainNode) outage(want broadcast.Reason, meanwhile func()) {
	n.t.Helper()
	heal := n.h.Isolate(n.t, n.transport)
	<-n.gaps
	meanwhile()
	heal()
	if gap := <-n.gaps; gap.Reason != want {
		n.t.Errorf("the outage ended with the gap %v, want %v", gap, want)
	}
}

// purge empties the node's queue, once the broker has taken back the unacknowledged deliveries.
func (n plainNode) purge() {
	queue := rabbitmq.QueueOf(n.transport)
	administer(n.t, func(channel *amqp.Channel) error {
		testutil.Eventually(n.t, "the end of the consumer", func() bool {
			state, err := channel.QueueDeclarePassive(queue, true, false, false, false, nil)
			return err == nil && state.Consumers == 0
		})
		_, err := channel.QueuePurge(queue, false)
		return err
	})
}

func TestPlainMessageHidesNoLossOfAQueue(t *testing.T) {
	for name, c := range map[string]struct {
		id         string
		afterFrame bool
	}{
		"no ID":            {"", true},
		"a repeated ID":    {"reload-1", true},
		"no earlier frame": {"", false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newPlainNode(t, newHarness(makeFanout), rand.Text())
			if c.afterFrame {
				n.sendFrame("first")
			}
			n.hearPlain(c.id)
			n.outage(broadcast.Trimmed, func() {
				newPlainNode(t, n.h, n.topic).sendFrame("lost")
				n.purge()
				publishPlain(t, n.exchange, c.id, "plain")
			})
		})
	}
}

// The new stream has a plain message at the same offset as the old one.
func TestPlainMessageHidesNoReplacedStream(t *testing.T) {
	n := newPlainNode(t, newHarness(makeStreams), rand.Text())
	n.sendFrame("first")
	n.hearPlain("")
	n.outage(broadcast.Trimmed, func() {
		deleteQueue(t, n.exchange)
		other := newPlainNode(t, n.h, n.topic)
		other.sendFrame("missed")
		other.hearPlain("")
	})
}

func TestPlainMessageCostsNoReplay(t *testing.T) {
	for name, h := range map[string]*harness{"fanout": newHarness(makeFanout), "streams": newHarness(makeStreams)} {
		t.Run(name, func(t *testing.T) {
			n := newPlainNode(t, h, rand.Text())
			n.sendFrame("first")
			administer(t, func(channel *amqp.Channel) error {
				for range 130 { // more than the prefetch limit
					testutil.Check(t, channel.Publish(n.exchange, "", false, false, amqp.Publishing{Body: []byte("plain")}))
					<-n.frames
				}
				return nil
			})
			n.outage(broadcast.Resumed, func() { publishPlain(t, n.exchange, "", "late") })
			var replayed []string
			for len(n.frames) > 0 {
				replayed = append(replayed, string(<-n.frames))
			}
			// A queue also repeats the deliveries whose acknowledgement the outage has cut off.
			if !slices.Contains(replayed, "late") || name == "streams" && len(replayed) != 1 {
				t.Errorf("the replay is %q, want the late message", replayed)
			}
		})
	}
}
