package rabbitmq_test

import (
	"context"
	"crypto/rand"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
	"github.com/go-nearcache/nearcache/internal/testenv/rabbittest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A fleet is nodes with a prefix of their own, so that a policy or a count concerns no other test.
type fleet struct {
	t      *testing.T
	server *rabbittest.Server
	prefix string
}

// A member is a node of a fleet.
type member struct {
	broadcast.Fencer
	*counter
	proxy *broadcasttest.Proxy
}

const fleetTopic = "topic"

func newFleet(t *testing.T, server *rabbittest.Server) fleet {
	return fleet{t, server, "fleet-" + rand.Text() + "."}
}

func (f fleet) node(options rabbitmq.FanoutOptions) member {
	f.t.Helper()
	proxy := broadcasttest.NewProxy(f.t, f.server.Addr())
	options.URLs, options.Prefix = []string{rabbittest.URL(proxy.Addr())}, f.prefix
	options.Config.Heartbeat = heartbeat(f.t)
	transport, err := rabbitmq.NewFanout(options)
	testutil.Check(f.t, err)
	f.t.Cleanup(func() { _ = transport.Close(context.Background()) })
	return member{transport.(broadcast.Fencer), newCounter(), proxy}
}

func (f fleet) listener(options rabbitmq.FanoutOptions) member {
	f.t.Helper()
	m := f.node(options)
	_, err := m.Listen(f.t.Context(), fleetTopic, m.counter)
	testutil.Check(f.t, err)
	return m
}

func (m member) send(ctx context.Context, text string) error {
	return m.Send(ctx, broadcast.Frame{Topic: fleetTopic, Data: []byte(text)})
}

func (f fleet) eval(expression string) string {
	f.t.Helper()
	answer, err := f.server.Eval(expression)
	testutil.Check(f.t, err)
	return answer
}

func (f fleet) hasQuorumQueues() bool {
	return !strings.HasPrefix(f.eval("rabbit_misc:version()"), `"3.`)
}

func (f fleet) needQuorumQueues() {
	if !f.hasQuorumQueues() {
		f.t.Skip("RabbitMQ 3 has classic queues: make test-rabbitmq runs this test")
	}
}

// rejectBeyond makes the fleet's queues refuse messages beyond a limit.
func (f fleet) rejectBeyond(limit string) {
	f.t.Helper()
	definition := strconv.Quote(`{"overflow": "reject-publish", ` + limit + `}`)
	name := `<<"` + f.prefix + `">>`
	call := `rabbit_policy:parse_set(<<"/">>, ` + name + `, ` + name + `, <<` + definition + `>>, <<"0">>, <<"queues">>, <<"test">>)`
	if answer := f.eval(call); answer != "ok" {
		f.t.Fatalf("%s gave %s", call, answer)
	}
}

// queueTypes lists the types of the fleet's queues.
func (f fleet) queueTypes() string {
	f.t.Helper()
	return f.eval(`lists:sort([amqqueue:get_type(Q) || Q <- rabbit_amqqueue:list(), ` +
		`string:prefix(element(4, amqqueue:get_name(Q)), "` + f.prefix + `") =/= nomatch])`)
}

// outlastFullQueues fills the queues of two nodes that are cut off. The policy and the writer come after the nodes
// have gone. Every frame must be accepted, and the nodes must learn of their loss when they return.
func (f fleet) outlastFullQueues(limit string, meanwhile func()) {
	t := f.t
	live := f.listener(rabbitmq.FanoutOptions{})
	gone := []member{
		f.listener(rabbitmq.FanoutOptions{}),
		f.listener(rabbitmq.FanoutOptions{Options: rabbitmq.Options{Node: "x-ä pod"}}),
	}
	testutil.Check(t, live.send(t.Context(), "first"))
	var heals []func()
	for _, m := range gone {
		<-m.frames
		heals = append(heals, m.proxy.Refuse())
		<-m.gaps
	}
	f.rejectBeyond(limit)
	meanwhile()

	writer := f.node(rabbitmq.FanoutOptions{})
	for n := range 60 {
		text := "frame " + strconv.Itoa(n)
		testutil.Check(t, writer.send(t.Context(), text))
		for string(<-live.frames) != text { // a refused frame comes twice
		}
	}
	if len(live.gaps) > 0 {
		t.Errorf("the node that keeps up got the gap %v", <-live.gaps)
	}
	for i, m := range gone {
		heals[i]()
		if gap := <-m.gaps; gap.Reason != broadcast.Trimmed {
			t.Errorf("a node that has lost frames got the gap %v, want %v", gap, broadcast.Trimmed)
		}
		testutil.Eventually(t, "a fence", func() bool { return m.Fence(t.Context(), fleetTopic) == nil })
	}
}

func TestFullQueueFailsNoSend(t *testing.T) {
	for name, limit := range map[string]string{"messages": `"max-length": 20`, "bytes": `"max-length-bytes": 200`} {
		t.Run(name, func(t *testing.T) { newFleet(t, broker()).outlastFullQueues(limit, func() {}) })
	}
}

// A policy alone costs no replay: a queue is evicted only when it is full.
func TestQueueBelowItsLimitKeepsItsFrames(t *testing.T) {
	f := newFleet(t, broker())
	f.rejectBeyond(`"max-length": 50`)
	writer, dead, away := f.node(rabbitmq.FanoutOptions{}), f.listener(rabbitmq.FanoutOptions{}), f.node(rabbitmq.FanoutOptions{})
	dead.proxy.Refuse()
	for range 45 {
		testutil.Check(t, writer.send(t.Context(), "early"))
	}
	_, err := away.Listen(t.Context(), fleetTopic, away.counter)
	testutil.Check(t, err)
	heal := away.proxy.Refuse()
	<-away.gaps
	const late = 25
	for range late {
		testutil.Check(t, writer.send(t.Context(), "late"))
	}
	heal()
	if gap := <-away.gaps; gap.Reason != broadcast.Resumed || len(away.frames) < late {
		t.Errorf("got the gap %v after %d frames, want %v after %d", gap, len(away.frames), broadcast.Resumed, late)
	}
}

func TestClassicQueues(t *testing.T) {
	f := newFleet(t, broker())
	classic, usual := f.listener(rabbitmq.FanoutOptions{ClassicQueues: true}), f.listener(rabbitmq.FanoutOptions{})
	want := "[rabbit_classic_queue,rabbit_quorum_queue]"
	if !f.hasQuorumQueues() {
		want = "[rabbit_classic_queue,rabbit_classic_queue]"
	}
	if got := f.queueTypes(); got != want {
		t.Errorf("the queues are %s, want %s", got, want)
	}
	testutil.Check(t, usual.send(t.Context(), "frame"))
	testutil.Check(t, classic.Fence(t.Context(), fleetTopic))
	if len(classic.frames) != 1 {
		t.Errorf("the classic queue has delivered %d frames before the fence, want 1", len(classic.frames))
	}
}

// A channel that waits for a frozen broker answers nothing, while its connection stays alive.
func TestStalledChannelIsReplaced(t *testing.T) {
	f := newFleet(t, broker())
	before := f.eval(`[pid_to_list(P) || P <- rabbit_channel:list_local()]`)
	writer := f.node(rabbitmq.FanoutOptions{})
	testutil.Check(t, writer.send(t.Context(), "first"))
	each := func(call string) {
		f.eval(`[catch ` + call + `(P) || P <- rabbit_channel:list_local(), ` +
			`not lists:member(pid_to_list(P), ` + strings.ReplaceAll(before, "\n", "") + `)]`)
	}
	each("sys:suspend")
	defer each("sys:resume")
	failed := 0
	testutil.Eventually(t, "a frame to be accepted", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if writer.send(ctx, "next") != nil {
			failed++
			return false
		}
		return true
	})
	if failed == 0 {
		t.Error("the channel was not stalled")
	}
}

// A quorum queue delivers nothing while it lists an earlier connection as its consumer, as on a frozen broker.
func TestGapStaysOpenBehindAnEarlierConsumer(t *testing.T) {
	f := newFleet(t, broker())
	f.needQuorumQueues()
	m := f.listener(rabbitmq.FanoutOptions{})
	administer(t, func(channel *amqp.Channel) error {
		taken, err := channel.Consume(rabbitmq.QueueOf(m.Fencer), "", false, false, false, false, nil)
		testutil.Check(t, err)
		heal := m.proxy.Refuse()
		<-m.gaps
		// as if the other consumer had taken a frame of the node
		rabbitmq.NoteSent(m.Fencer, fleetTopic)
		heal()
		for marks := 0; marks < 4; {
			if d := <-taken; d.Type != "" { // the node sends an end mark each second
				marks++
			}
		}
		if len(m.gaps) > 0 {
			t.Errorf("a node that receives nothing got the gap %v", <-m.gaps)
		}
		return nil
	})
	if gap := <-m.gaps; gap.Open {
		t.Errorf("got the gap %v, want a closed one", gap)
	}
}

// A queue without its process is replaced by its node, or evicted by a publisher while the node is away.
func TestQueueWithoutAProcess(t *testing.T) {
	for name, publishes := range map[string]bool{"replaced": false, "evicted": true} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, broker())
			f.needQuorumQueues()
			m := f.listener(rabbitmq.FanoutOptions{})
			heal := m.proxy.Refuse()
			<-m.gaps
			queue := `element(2, rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, <<"` + rabbitmq.QueueOf(m.Fencer) + `">>)))`
			eval(t, "ra:stop_server(quorum_queues, amqqueue:get_pid("+queue+"))")
			if publishes {
				testutil.Check(t, f.node(rabbitmq.FanoutOptions{}).send(t.Context(), "frame"))
			}
			heal()
			if gap := <-m.gaps; gap.Reason != broadcast.Trimmed {
				t.Errorf("got the gap %v, want %v", gap, broadcast.Trimmed)
			}
			testutil.Check(t, m.Fence(t.Context(), fleetTopic))
			testutil.Eventually(t, "the old queue to be deleted", func() bool { return f.queueTypes() == "[rabbit_quorum_queue]" })
		})
	}
}

func TestQueuesOnThreeBrokers(t *testing.T) {
	if !clustersEnabled(t) {
		t.Skip("it needs three brokers")
	}
	c := startCluster(t, makeFanout)
	t.Run("full queues", func(t *testing.T) { newFleet(t, c.first).outlastFullQueues(`"max-length": 20`, func() {}) })
	t.Run("full queues while a broker is down", func(t *testing.T) {
		newFleet(t, c.first).outlastFullQueues(`"max-length": 20`, c.victim.Crash)
	})
	t.Run("a declaration without a majority", func(t *testing.T) {
		c.victim.Crash()
		c.survivor.Crash()
		f := newFleet(t, c.first)
		m := f.node(rabbitmq.FanoutOptions{})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		listening := make(chan error, 1)
		go func() {
			_, err := m.Listen(ctx, fleetTopic, m.counter)
			listening <- err
		}()
		testutil.Eventually(t, "the declaration to time out", func() bool { return rabbitmq.TroubleOf(m.Fencer) != nil })
		testutil.Check(t, c.survivor.Restart(t.Context()))
		testutil.Check(t, <-listening)
		testutil.Check(t, m.Fence(ctx, fleetTopic))
		testutil.Eventually(t, "the abandoned queues to be deleted", func() bool { return f.queueTypes() == "[rabbit_quorum_queue]" })
	})
}
