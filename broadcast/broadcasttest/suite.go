// Package broadcasttest is the conformance suite of transports: every implementation of broadcast.Transport runs it, with
// the same scenarios and faults, so that what doc.go of package broadcast promises holds on each of them.
//
//	func TestConformance(t *testing.T) {
//		broadcasttest.Run(t, broadcasttest.Config{
//			Name:  "memory",
//			Start: func(t testing.TB) broadcasttest.Harness { return newHarness(t) },
//		})
//	}
//
// A [Harness] gives transports, and may be a [Gatherer]. The faults it can cause are optional interfaces that it implements: [Stopper],
// [Breaker], [Isolator], [BlackHoler], [Mover], [Alarmer], [Narrower], [Expirer], [Upgrader], [Skewer], [Trimmer], [Disturber], [Forbidder],
// [ReadForbidder], [Promoter], [Remover], [Misconfigurer], [WriteRefuser], [MemberStopper].
// A fault that is not offered is not run, and the log says so.
// Every fault writes an accounting line: what was published, delivered and reported lost, and unreported, which must be 0. A fault that only one
// transport has is run in the same way with [RunFault].
//
// If the transport has a fence, one subscriber fences throughout each fault. No fence may pass an acknowledged message, and one must succeed
// afterwards. See [FenceDeclarer] and [FenceExcluder].
package broadcasttest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel/propagation"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/telemetry"
)

// Config says what to test.
type Config struct {
	// Name stands in the accounting lines. Required.
	Name string
	// Start makes the harness of one scenario. It may start a broker, or share one: topics are never used twice. What it
	// starts ends with the test. Required.
	Start func(t testing.TB) Harness
	// Nodes is how many nodes there are in the largest scenario, and while a node is cut off. Default 100.
	Nodes int
	// FaultNodes is how many nodes there are while any other fault happens, at least 4. Default: the environment's NEARCACHE_FAULT_NODES, or 4.
	FaultNodes int
	// Topics is how many topics one bus listens on in the scenario of many topics. Default 100.
	Topics int
	// SizeLimit is what a [Narrower] is told, in bytes. Default 200,000.
	SizeLimit int
	// ReconnectWithin bounds the time from the end of a fault to the next delivery. Default 15 s.
	ReconnectWithin time.Duration
	// Patience bounds everything else that is waited for. Default 60 s.
	Patience time.Duration
	// Options vary the buses' options, if set; the suite has filled in Transport, Heartbeat, Telemetry and OutboxTimeout.
	Options func(*broadcast.Options)
	// VirtualTime runs each scenario in a testing/synctest bubble, where the speed of the machine plays no part. The transports must not use
	// sockets. Start runs outside the bubble, and the methods of the harness inside. Default: real time.
	VirtualTime bool
}

// Harness gives the transports under test.
type Harness interface {
	// Transport connects one more node. The suite closes it, through its bus.
	Transport(t testing.TB) broadcast.Transport
}

// Gatherer is a Harness whose nodes have to find each other. Gather returns when each knows all others. What is published before may be lost on the
// way to those that are not known yet, and is reported to them.
type Gatherer interface{ Gather(t testing.TB) }

// Stopper is a Harness whose broker can be stopped and started again on the same address.
type Stopper interface {
	Stop(t testing.TB)
	Start(t testing.TB)
}

// Breaker is a Harness that can break all connections at once, as the broker or a firewall would.
type Breaker interface{ Break(t testing.TB) }

// Isolator is a Harness that can cut one node's transport off, so that its connections break and fail until heal.
type Isolator interface {
	Isolate(t testing.TB, node broadcast.Transport) (heal func())
}

// BlackHoler is a Harness that can make one node's packets vanish, without closing its connections, until heal.
type BlackHoler interface {
	BlackHole(t testing.TB, node broadcast.Transport) (heal func())
}

// Mover is a Harness whose broker is reached by a name. Move makes the name lead to another server, while the old one lives on as
// a replica, and returns when that is so.
type Mover interface{ Move(t testing.TB) }

// Alarmer is a Harness whose broker can run short of memory or disk, so that it takes no messages until end is called.
type Alarmer interface {
	Alarm(t testing.TB) (end func())
}

// Narrower is a Harness whose broker can be told to take only messages of up to a number of bytes. The limit holds for transports
// that are made later, until restore is called. If only a new connection learns a raised limit, restore breaks the old ones.
type Narrower interface {
	Narrow(t testing.TB, bytes int) (restore func())
}

// Expirer is a Harness whose broker can turn out all nodes, because their credentials have ended. Nodes get in again when renew
// has put new credentials where they look for them.
type Expirer interface {
	Expire(t testing.TB) (renew func())
}

// Upgrader is a Harness whose broker can be replaced by its next version while nodes use it, in the way that the broker's
// documentation describes. Upgrade returns when the next version is at work.
type Upgrader interface{ Upgrade(t testing.TB) }

// Skewer is a Harness that can make nodes whose clocks are off, for brokers to which a node's clock matters. It holds for
// transports that are made later.
type Skewer interface {
	Skew(t testing.TB, off time.Duration)
}

// Trimmer is a Harness whose broker stores messages and can drop all those stored on a topic.
type Trimmer interface {
	Trim(t testing.TB, topic string)
}

// Disturber is a Harness whose network can lose and duplicate frames at random. loss is a probability; 0 ends it.
type Disturber interface {
	Disturb(t testing.TB, loss float64)
}

// Forbidder is a Harness whose broker can refuse a topic that begins with "forbidden-", until allow is called.
type Forbidder interface {
	Forbid(t testing.TB, topic string) (allow func())
}

// Misconfigurer is a Harness that can prepare its broker in a way that cannot carry a topic, as an operator might by mistake.
type Misconfigurer interface {
	Misconfigure(t testing.TB, topic string)
}

// withDefaults returns the config with its defaults filled in.
func (c Config) withDefaults(t *testing.T) Config {
	t.Helper()
	if c.Name == "" || c.Start == nil {
		t.Fatal("broadcasttest: Config.Name and Config.Start are required")
	}
	c.Nodes = cmp.Or(c.Nodes, 100)
	c.FaultNodes = max(cmp.Or(c.FaultNodes, faultNodes(t)), minFaultNodes)
	c.Topics = cmp.Or(c.Topics, 100)
	c.SizeLimit = cmp.Or(c.SizeLimit, 200_000)
	c.ReconnectWithin = cmp.Or(c.ReconnectWithin, 15*time.Second)
	c.Patience = cmp.Or(c.Patience, 60*time.Second)
	return c
}

// faultNodes is how many nodes faults have without Config.FaultNodes.
func faultNodes(t *testing.T) int {
	t.Helper()
	text := os.Getenv(faultNodesVariable)
	if text == "" {
		return minFaultNodes
	}
	number, err := strconv.Atoi(text)
	if err != nil || number < minFaultNodes {
		t.Fatalf("broadcasttest: NEARCACHE_FAULT_NODES is %q: it must be a number of nodes, at least %d", text, minFaultNodes)
	}
	return number
}

const faultNodesVariable = "NEARCACHE_FAULT_NODES"

// minFaultNodes is two that publish and two that listen.
const minFaultNodes = 4

// Run runs every scenario as a subtest.
func Run(t *testing.T, config Config) {
	config = config.withDefaults(t)
	for _, scenario := range []struct {
		name string
		run  func(*suite)
	}{
		{"SubscribeIsLive", (*suite).subscribeIsLive},
		{"Order", (*suite).order},
		{"Packing", (*suite).packing},
		{"OwnMessages", (*suite).ownMessages},
		{"Fields", (*suite).fields},
		{"TraceContext", (*suite).traceContext},
		{"SizeLimit", (*suite).sizeLimit},
		{"BadFrames", (*suite).badFrames},
		{"ManyTopics", (*suite).manyTopics},
		{"ManyNodes", (*suite).manyNodes},
		{"Unsubscribe", (*suite).unsubscribe},
		{"SlowHandler", (*suite).slowHandler},
		{"Fence", (*suite).fence},
		{"Presence", (*suite).presence},
		{"Requests", (*suite).requests},
		{"UnusedTopic", (*suite).unusedTopic},
		{"Close", (*suite).close},
		{"BrokerRestart", offered("broker-restart", (*suite).brokerRestart)},
		{"Outbox", offered("outbox", (*suite).outbox)},
		{"ConnectionsBroken", offered("connections-broken", (*suite).connectionsBroken)},
		{"Isolation", offered("isolation", (*suite).isolation)},
		{"BlackHole", offered("black-hole", (*suite).blackHole)},
		{"Trim", offered("trim", (*suite).trim)},
		{"DepartedPublisher", offered("departed-publisher", (*suite).departedPublisher)},
		{"RefusedTopic", offered("refused-topic", (*suite).refusedTopic)},
		{"RefusedRead", offered("refused-read", (*suite).refusedRead)},
		{"WrongSetup", offered("wrong-setup", (*suite).wrongSetup)},
		{"NameMoves", offered("name-moves", (*suite).nameMoves)},
		{"PlannedFailover", offered("planned-failover", (*suite).plannedFailover)},
		{"ServerRemoved", offered("server-removed", (*suite).serverRemoved)},
		{"Alarm", offered("alarm", (*suite).alarm)},
		{"RefusesWrites", offered("refuses-writes", (*suite).refusesWrites)},
		{"OneOfThreeStops", offered("one-of-three-stops", (*suite).oneOfThreeStops)},
		{"TooLarge", offered("too-large", (*suite).tooLarge)},
		{"CredentialsEnd", offered("credentials-end", (*suite).credentialsEnd)},
		{"Upgrade", offered("upgrade", (*suite).upgrade)},
		{"WrongClock", offered("wrong-clock", (*suite).wrongClock)},
		{"Loss", offered("loss", (*suite).loss)},
	} {
		t.Run(scenario.name, func(t *testing.T) { config.run(t, scenario.run) })
	}
}

// run starts a harness and runs one scenario on it.
func (c Config) run(t *testing.T, scenario func(*suite)) {
	t.Helper()
	harness := c.Start(t)
	if !c.VirtualTime {
		scenario(&suite{T: t, config: c, harness: harness})
		return
	}
	virtualtime.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(c.Patience) }) // time stops when the bubble ends, and a closed transport may still wait for a timer
		scenario(&suite{T: t, config: c, harness: harness})
	})
}

// suite is one scenario under way.
type suite struct {
	*testing.T
	config  Config
	harness Harness
	nodes   int
	replay  bool      // the transports say that they replay
	fences  bool      // the transports must have a fence
	prepare func(int) // if set, is called before each node of a crew is made, with its number: 0 and 1 publish
}

// node is a bus and the transport below it.
type node struct {
	*broadcast.Bus
	transport broadcast.Transport
}

const (
	heartbeat = 200 * time.Millisecond
	// silentBeats is how many of its own heartbeat intervals a subscriber waits, at least, before it reports a silent publisher as lost.
	silentBeats = 10
)

// tolerate is for a subscriber that must not take a publisher for lost while a busy machine delays it for this long.
func tolerate(silence time.Duration) func(*broadcast.Options) {
	return func(o *broadcast.Options) { o.Heartbeat = max(o.Heartbeat, silence/silentBeats) }
}

// node connects one more node. It is closed when the test ends, if not before.
func (s *suite) node(options ...func(*broadcast.Options)) node {
	s.Helper()
	s.nodes++
	transport := s.harness.Transport(s)
	s.replay = transport.Capabilities().Replay
	t, err := telemetry.New(telemetry.Options{
		Propagator: propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}),
	})
	s.check(err)
	s.Cleanup(func() { _ = t.Close() })
	o := broadcast.Options{
		Transport: transport, Heartbeat: heartbeat, Telemetry: t,
		OutboxTimeout: 10 * s.config.Patience, // a broker takes long to start on a busy machine
		Origin:        fmt.Sprintf("node-%d-%s", s.nodes, unique()),
	}
	if s.config.Options != nil {
		s.config.Options(&o)
	}
	s.fences = s.hasFence(o.Transport)
	for _, option := range options {
		option(&o)
	}
	bus, err := broadcast.New(o)
	s.check(err)
	s.Cleanup(func() { s.closeBus(bus) })
	return node{Bus: bus, transport: transport}
}

func (s *suite) closeBus(bus *broadcast.Bus) {
	s.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), s.config.Patience)
	defer cancel()
	if err := bus.Close(ctx); err != nil {
		s.Errorf("close: %v", err)
	}
}

func unique() string { return fmt.Sprintf("%08x", rand.Uint32()) }

// topic returns a name that nothing else uses.
func (s *suite) topic() string { return "conformance-" + unique() }

// patient returns a context that ends when the suite's patience does.
func (s *suite) patient() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), s.config.Patience)
	s.Cleanup(cancel)
	return ctx
}

// check ends the test at an error.
func (s *suite) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// listen subscribes a new recorder.
func (s *suite) listen(n node, topic string, options ...broadcast.SubscribeOption) *Recorder {
	s.Helper()
	r := NewRecorder(nil)
	s.subscribe(n, topic, r, options...)
	return r
}

func (s *suite) subscribe(n node, topic string, r *Recorder, options ...broadcast.SubscribeOption) *broadcast.Subscription {
	s.Helper()
	subscription, err := n.Subscribe(s.patient(), topic, r.Handler(), options...)
	s.check(err)
	r.subscription = subscription
	return subscription
}

// publish sends one message that must be accepted.
func (s *suite) publish(n node, topic, payload string) {
	s.Helper()
	s.check(n.Publish(s.patient(), broadcast.Message{Topic: topic, Payload: []byte(payload)}))
}

// offered returns the scenario of a fault that some harnesses can cause. With another harness the scenario is not run, and the log says so.
func offered[Causer any](fault string, run func(*suite, Causer)) func(*suite) {
	return func(s *suite) {
		if causer, ok := s.harness.(Causer); ok {
			run(s, causer)
			return
		}
		s.Logf("accounting: transport=%s fault=%s not offered by the harness", s.config.Name, fault)
	}
}

// traffic is publishers at work.
type traffic struct {
	ledger  *ledger
	stop    context.CancelFunc
	running sync.WaitGroup
}

// traffic publishes from every node, about one message a millisecond, or fewer if there are more nodes than usual, until it is stopped. What is not
// accepted in time is not booked: its publisher knows.
func (s *suite) traffic(topic string, publishers ...node) *traffic {
	ctx, stop := context.WithCancel(context.Background())
	t := &traffic{ledger: newLedger(), stop: stop}
	for _, p := range publishers {
		t.running.Go(func() {
			pace := time.Tick(s.pace())
			for n := uint64(1); ; n++ {
				select {
				case <-ctx.Done():
					return
				case <-pace:
				}
				attempt, cancel := context.WithTimeout(context.Background(), s.config.Patience)
				_ = t.ledger.publish(attempt, p.Bus, topic, n)
				cancel()
			}
		})
	}
	s.Cleanup(t.end)
	return t
}

// end stops the publishers and waits for them.
func (t *traffic) end() {
	t.stop()
	t.running.Wait()
}

// flowing waits until every recorder has had a number of further messages from every node.
func (s *suite) flowing(within time.Duration, further int, from []node, recorders ...*Recorder) {
	s.Helper()
	starts := make([]int, len(recorders))
	for i, r := range recorders {
		events, _ := r.snapshot()
		starts[i] = len(events)
	}
	for i, r := range recorders {
		counts := make(map[string]int)
		r.Await(s, within, "messages from every publisher", func() bool {
			events, _ := r.snapshot()
			for ; starts[i] < len(events); starts[i]++ {
				counts[events[starts[i]].message.Origin]++
			}
			for _, n := range from {
				if counts[n.Origin()] < further {
					return false
				}
			}
			return true
		})
	}
}

// crew connects two nodes that publish, and those that listen.
func (s *suite) crew(topic string) (publishers, subscribers []node, recorders []*Recorder) {
	s.Helper()
	for number := range s.config.FaultNodes {
		if s.prepare != nil {
			s.prepare(number)
		}
		n := s.node(func(o *broadcast.Options) {
			o.Heartbeat = s.scaled(heartbeat) // each goes to all
			if number >= 2 {
				tolerate(s.config.ReconnectWithin)(o)
			}
		})
		if number < 2 {
			publishers = append(publishers, n)
		} else {
			subscribers = append(subscribers, n)
		}
	}
	recorders = make([]*Recorder, len(subscribers))
	s.each(subscribers, func(i int, n node) { recorders[i] = s.listen(n, topic) })
	if gatherer, ok := s.harness.(Gatherer); ok {
		gatherer.Gather(s)
	}
	return publishers, subscribers, recorders
}

// scaled makes a time as much longer as there are more nodes under a fault than usual.
func (s *suite) scaled(d time.Duration) time.Duration {
	return d * time.Duration(s.config.FaultNodes) / minFaultNodes
}

// underFault runs publishers and subscribers, lets fault happen (which returns when it is over), demands that messages flow again
// within the bound, and audits.
func (s *suite) underFault(fault string, cause func(topic string, publishers, subscribers []node)) account {
	s.Helper()
	topic := s.topic()
	publishers, subscribers, recorders := s.crew(topic)
	t := s.traffic(topic, publishers...)
	s.flowing(s.config.Patience, 20, publishers, recorders...)
	finishFencing := s.fencingUnder(fault, recorders[0])
	cause(topic, publishers, subscribers)
	healed := time.Now()
	s.flowing(s.config.ReconnectWithin, 20, publishers, recorders...)
	s.Logf("transport=%s fault=%s delivery resumed within %v", s.config.Name, fault, time.Since(healed).Round(time.Millisecond))
	t.end()
	finishFencing()
	a := s.balance(t.ledger, fault, recorders...)
	s.closeAll(append(publishers, subscribers...))
	return a
}

// closeAll closes nodes at the same time.
func (s *suite) closeAll(nodes []node) {
	s.Helper()
	s.each(nodes, func(_ int, n node) { s.closeBus(n.Bus) })
}

// each does something with all nodes at the same time: in a large fleet one after the other takes long. The test ends if do ends it.
func (s *suite) each(nodes []node, do func(int, node)) {
	s.Helper()
	var running sync.WaitGroup
	var returned atomic.Int64
	for i, n := range nodes {
		running.Go(func() {
			do(i, n)
			returned.Add(1)
		})
	}
	running.Wait()
	if int(returned.Load()) < len(nodes) {
		s.FailNow()
	}
}
