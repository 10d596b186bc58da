// Package broadcasttest is the conformance suite for implementations of broadcast.Transport. It runs the same scenarios
// and faults on every transport, to check that the guarantees of package broadcast hold.
//
//	func TestConformance(t *testing.T) {
//		broadcasttest.Run(t, broadcasttest.Config{
//			Name:  "memory",
//			Start: func(t testing.TB) broadcasttest.Harness { return newHarness(t) },
//		})
//	}
//
// A [Harness] creates the transports, and may also be a [Gatherer]. For each fault that it can inject, it implements an
// optional interface: [Stopper], [Breaker], [Isolator], [BlackHoler], [Mover], [Alarmer], [Narrower], [Expirer],
// [Upgrader], [Skewer], [Trimmer], [Disturber], [Forbidder], [ReadForbidder], [Promoter], [Remover], [Misconfigurer],
// [WriteRefuser] or [MemberStopper]. The suite skips the other faults, and logs that. Use [RunFault] for a fault that
// only one transport has.
//
// Each fault logs an accounting line, which counts the messages that were published, delivered, reported as lost, and
// lost without a report. The last count must be 0.
//
// If the transport has a fence, one subscriber calls Fence throughout each fault. No fence may succeed before all
// earlier acknowledged messages are handled or reported, and a fence must succeed after the fault. See [FenceDeclarer]
// and [FenceExcluder].
package broadcasttest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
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

// Config describes the transport under test, and sets the suite's sizes and timeouts.
type Config struct {
	// Name identifies the transport in the test log. Required.
	Name string
	// Start creates the harness for one scenario. It may start a broker or share one, because the suite never uses a
	// topic twice. Whatever Start starts must stop when the test ends. Required.
	Start func(t testing.TB) Harness
	// Nodes is the number of nodes in the scenarios ManyNodes and Isolation. Default 100.
	Nodes int
	// FaultNodes is the number of nodes in the other fault scenarios, at least 4. Default: the environment variable
	// NEARCACHE_FAULT_NODES, or 4.
	FaultNodes int
	// Topics is the number of topics that one bus subscribes to in the scenario ManyTopics. Default 100.
	Topics int
	// SizeLimit is the message size limit, in bytes, that the suite passes to a [Narrower]. Default 200,000.
	SizeLimit int
	// ReconnectWithin is the longest allowed time from the end of a fault to the next delivery. Default 15 s.
	ReconnectWithin time.Duration
	// Patience is the timeout of every other wait in the suite. Default 60 s.
	Patience time.Duration
	// Options, if set, changes the options of each bus. The suite has already set Transport, Heartbeat, Telemetry and
	// OutboxTimeout.
	Options func(*broadcast.Options)
	// VirtualTime runs each scenario in a testing/synctest bubble, so that the machine's speed does not matter. The
	// transports must not use sockets. Start runs outside the bubble, and the harness's methods run inside it. Default:
	// real time.
	VirtualTime bool
}

// A Harness creates the transports under test.
type Harness interface {
	// Transport returns the transport for a new node. The suite closes it by closing the node's bus.
	Transport(t testing.TB) broadcast.Transport
}

// Gatherer is a Harness whose nodes must discover each other, as with gossip. Gather returns when each node knows all
// others. Before that, a message may miss the nodes that its publisher does not know yet, and those nodes get a gap.
type Gatherer interface{ Gather(t testing.TB) }

// Stopper is a Harness whose broker can be stopped and started again on the same address.
type Stopper interface {
	Stop(t testing.TB)
	Start(t testing.TB)
}

// Breaker is a Harness that can break all connections at once, as the broker or a firewall would.
type Breaker interface{ Break(t testing.TB) }

// Isolator is a Harness that can cut off one node. The node's connections break, and new connections fail until heal is
// called.
type Isolator interface {
	Isolate(t testing.TB, node broadcast.Transport) (heal func())
}

// BlackHoler is a Harness that can drop all packets of one node without closing its connections, until heal is called.
type BlackHoler interface {
	BlackHole(t testing.TB, node broadcast.Transport) (heal func())
}

// Mover is a Harness whose broker is reached through a name, as with a DNS failover. Move points the name to another
// server, and keeps the old server running as a replica. It returns when the move is complete.
type Mover interface{ Move(t testing.TB) }

// Alarmer is a Harness whose broker can run out of memory or disk space, so that it accepts no messages until end is
// called.
type Alarmer interface {
	Alarm(t testing.TB) (end func())
}

// Narrower is a Harness that can lower the broker's limit on message size to bytes. The limit applies to transports
// that are created later, until restore is called. If only new connections learn of a raised limit, restore must break
// the existing connections.
type Narrower interface {
	Narrow(t testing.TB, bytes int) (restore func())
}

// Expirer is a Harness that can expire the credentials of all nodes, so that the broker locks them out. renew gives the
// nodes' credential source new credentials, with which they can reconnect.
type Expirer interface {
	Expire(t testing.TB) (renew func())
}

// Upgrader is a Harness that can upgrade the broker to its next version under traffic, by the broker's documented
// procedure. Upgrade returns when the new version is serving.
type Upgrader interface{ Upgrade(t testing.TB) }

// Skewer is a Harness that can give nodes a wrong clock, for brokers that depend on the client's clock. The offset
// applies to transports that are created later.
type Skewer interface {
	Skew(t testing.TB, off time.Duration)
}

// Trimmer is a Harness whose broker stores messages, and can drop all stored messages of a topic.
type Trimmer interface {
	Trim(t testing.TB, topic string)
}

// Disturber is a Harness whose network can lose and duplicate frames at random. loss is a probability, and 0 ends the
// fault.
type Disturber interface {
	Disturb(t testing.TB, loss float64)
}

// Forbidder is a Harness whose broker can refuse a topic that begins with "forbidden-", until allow is called.
type Forbidder interface {
	Forbid(t testing.TB, topic string) (allow func())
}

// Misconfigurer is a Harness that can misconfigure its broker so that a topic cannot work, as an operator might by
// mistake.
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

// faultNodes returns the default of Config.FaultNodes, from the environment.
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

// minFaultNodes is the smallest fleet of a fault scenario: two publishers and two subscribers.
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
		// Virtual time stops when the bubble ends, but a closed transport may still wait for a timer. Sleep to let such
		// timers fire.
		t.Cleanup(func() { time.Sleep(c.Patience) })
		scenario(&suite{T: t, config: c, harness: harness})
	})
}

// A suite is the state of one running scenario.
type suite struct {
	*testing.T
	config  Config
	harness Harness
	nodes   int
	replay  bool // the transports declare Capabilities.Replay
	fences  bool // the transports must have a fence
	// prepare, if set, is called before crew creates each node, with the node's index. Nodes 0 and 1 are the
	// publishers.
	prepare func(int)
}

// A node is a bus together with its transport.
type node struct {
	*broadcast.Bus
	transport broadcast.Transport
}

const (
	heartbeat = 200 * time.Millisecond
	// silentBeats is the minimum time that a subscriber waits before it reports an unresponsive publisher as lost, in
	// multiples of the subscriber's Options.Heartbeat.
	silentBeats = 10
)

// tolerate raises a subscriber's Options.Heartbeat, so that a publisher may be unresponsive for the given time without
// an OriginLost gap. A busy machine can delay a healthy publisher that long.
func tolerate(silence time.Duration) func(*broadcast.Options) {
	return func(o *broadcast.Options) { o.Heartbeat = max(o.Heartbeat, silence/silentBeats) }
}

// node creates a new node. The node is closed when the test ends, at the latest.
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
		OutboxTimeout: 10 * s.config.Patience, // a broker can take long to start on a busy machine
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

// topic returns a new, unique topic name.
func (s *suite) topic() string { return "conformance-" + unique() }

// patient returns a context that times out after Config.Patience.
func (s *suite) patient() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), s.config.Patience)
	s.Cleanup(cancel)
	return ctx
}

// check fails the test at once if err is not nil.
func (s *suite) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// listen subscribes a node to a topic, and returns the Recorder of that subscription.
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

// publish publishes one message, and fails the test if the broker does not accept it.
func (s *suite) publish(n node, topic, payload string) {
	s.Helper()
	s.check(n.Publish(s.patient(), broadcast.Message{Topic: topic, Payload: []byte(payload)}))
}

// offered wraps a scenario that needs the harness to implement the fault interface Causer. If the harness does not, the
// wrapper logs that and skips the scenario.
func offered[Causer any](fault string, run func(*suite, Causer)) func(*suite) {
	return func(s *suite) {
		if causer, ok := s.harness.(Causer); ok {
			run(s, causer)
			return
		}
		s.Logf("accounting: transport=%s fault=%s not offered by the harness", s.config.Name, fault)
	}
}

// traffic is a set of goroutines that publish continuously during a scenario.
type traffic struct {
	ledger  *ledger
	stop    context.CancelFunc
	running sync.WaitGroup
}

// traffic starts publishing from each given node, about one message a millisecond, or fewer in a large fleet. The
// ledger records only accepted messages: a failed Publish is no silent loss, because its caller gets an error.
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

// flowing waits until every recorder has received new messages from each node in from. further is how many each needs.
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
			return !slices.ContainsFunc(from, func(n node) bool { return counts[n.Origin()] < further })
		})
	}
}

// crew creates the nodes of a fault scenario: two publishers, and subscribers with a Recorder each.
func (s *suite) crew(topic string) (publishers, subscribers []node, recorders []*Recorder) {
	s.Helper()
	for number := range s.config.FaultNodes {
		if s.prepare != nil {
			s.prepare(number)
		}
		n := s.node(func(o *broadcast.Options) {
			o.Heartbeat = s.scaled(heartbeat) // every heartbeat goes to all nodes, so a large fleet sends fewer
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

// scaled lengthens d in proportion to the number of nodes, relative to the minimum of four.
func (s *suite) scaled(d time.Duration) time.Duration {
	return d * time.Duration(s.config.FaultNodes) / minFaultNodes
}

// underFault runs cause while messages are being published. cause injects a fault, and returns when the fault is over.
// Delivery must then resume within Config.ReconnectWithin, and every accepted message must be delivered or reported.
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

// closeAll closes the nodes concurrently.
func (s *suite) closeAll(nodes []node) {
	s.Helper()
	s.each(nodes, func(_ int, n node) { s.closeBus(n.Bus) })
}

// each calls do for all nodes concurrently, because a large fleet would take long in sequence. If any call fails the
// test with Fatal, each stops the test too.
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
