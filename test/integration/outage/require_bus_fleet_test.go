package outage_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A brokerLink is one node's connection to the broker. A test can delay what it receives, and delay or refuse what it sends.
type brokerLink struct {
	broadcast.Fencer
	sent atomic.Int64 // frames with messages

	mu       sync.Mutex
	receiver broadcast.Receiver
	caughtUp chan struct{} // nil unless the link lags
	late     [][]byte
	refuses  bool
	sendErr  error // of all frames
	replays  bool  // the link claims replay without signals, as RabbitMQ does
	fenceErr error
	sendTime time.Duration // of each frame with messages
}

func (l *brokerLink) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	l.receiver = receiver
	return l.Fencer.Listen(ctx, topic, delaying{receiver, l})
}

func (l *brokerLink) Capabilities() broadcast.Capabilities {
	capabilities := l.Fencer.Capabilities()
	if l.replays {
		capabilities.Replay, capabilities.Signals = true, false
	}
	return capabilities
}

type delaying struct {
	broadcast.Receiver
	link *brokerLink
}

func (d delaying) Frame(data []byte) {
	d.link.mu.Lock()
	defer d.link.mu.Unlock()
	if d.link.caughtUp == nil {
		d.Receiver.Frame(data)
	} else {
		d.link.late = append(d.link.late, data)
	}
}

func (l *brokerLink) Send(ctx context.Context, frame broadcast.Frame) error {
	l.mu.Lock()
	refuses, sendTime, err := l.refuses, l.sendTime, l.sendErr
	l.mu.Unlock()
	if err != nil {
		return err
	}
	if refuses && !frame.Control {
		return errors.New("the broker is full")
	}
	if sendTime > 0 && !frame.Control {
		if err := background.Pause(ctx, sendTime); err != nil {
			return err
		}
	}
	if !frame.Control {
		l.sent.Add(1)
	}
	return l.Fencer.Send(ctx, frame)
}

func (l *brokerLink) Fence(ctx context.Context, topic string) error {
	l.mu.Lock()
	caughtUp, err := l.caughtUp, l.fenceErr
	l.mu.Unlock()
	if err != nil {
		return err
	}
	if caughtUp != nil {
		select {
		case <-caughtUp:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return l.Fencer.Fence(ctx, topic)
}

func (l *brokerLink) lag() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.caughtUp = make(chan struct{})
}

func (l *brokerLink) catchUp() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, data := range l.late {
		l.receiver.Frame(data)
	}
	close(l.caughtUp)
	l.caughtUp, l.late = nil, nil
}

// trickle is catchUp with a pause after each frame that is late now.
func (l *brokerLink) trickle(pause time.Duration) {
	l.mu.Lock()
	late := l.late
	l.late = nil
	l.mu.Unlock()
	for _, data := range late {
		l.receiver.Frame(data)
		time.Sleep(pause)
	}
	l.catchUp()
}

func (l *brokerLink) refuse(yes bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refuses = yes
}

func (l *brokerLink) failSends(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sendErr = err
}

func (l *brokerLink) sendIn(sendTime time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sendTime = sendTime
}

func (l *brokerLink) failFences() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fenceErr = errors.New("the broker has no leader")
}

// A boundedFleet is nodes with RequireBus and the staleness bound Bound.
type boundedFleet struct {
	network   *broadcast.Network
	redis     Redis // nil without one
	source    *Source
	replays   bool         // see brokerLink
	busLogger *slog.Logger // may be nil
}

type fleetNode struct {
	*nearcache.Client
	link *brokerLink
	bus  *broadcast.Bus
}

func newBoundedFleet(redis Redis) *boundedFleet {
	source := NewSource(map[string]string{"k": "old", "other": "same", "a/k": "old"})
	return &boundedFleet{network: broadcast.NewNetwork(broadcast.NetworkOptions{}), redis: redis, source: source}
}

// withAndWithoutRedis runs a test in virtual time, on both kinds of fleet.
func withAndWithoutRedis(t *testing.T, test func(*testing.T, *boundedFleet)) {
	t.Parallel()
	RunVirtual(t, "with Redis", func(t *testing.T) { test(t, newBoundedFleet(StartRedis(t))) })
	RunVirtual(t, "without Redis", func(t *testing.T) { test(t, newBoundedFleet(nil)) })
}

func (f *boundedFleet) options(bus *broadcast.Bus) (options nearcache.Options) {
	if f.redis != nil {
		options = OptionsFor(f.redis)
	}
	options.Bus, options.Tracking, options.MaxStaleness = bus, nearcache.RequireBus, Bound
	return options
}

func (f *boundedFleet) open(t *testing.T, changes ...func(*nearcache.Options)) fleetNode {
	t.Helper()
	link := &brokerLink{Fencer: f.network.Transport().(broadcast.Fencer), replays: f.replays}
	bus, err := broadcast.New(broadcast.Options{Transport: link, Logger: f.busLogger})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	options := f.options(bus)
	for _, change := range changes {
		change(&options)
	}
	node := fleetNode{Open(t, options), link, bus}
	time.Sleep(3 * time.Second) // until the nodes have heard each other: see Acquaint
	return node
}

// pair opens a writer and a reader. The reader's L1 holds "k" and "other".
func (f *boundedFleet) pair(t *testing.T, changes ...func(*nearcache.Options)) (writer, reader fleetNode, writes, reads *nearcache.Cache[string]) {
	t.Helper()
	writer, reader = f.open(t), f.open(t, changes...)
	writes, reads = StringCache(t, writer.Client, f.source.Load), StringCache(t, reader.Client, f.source.Load)
	Warm(t, reads, "k", "old")
	Warm(t, reads, "other", "same")
	return writer, reader, writes, reads
}

func (f *boundedFleet) tagged(t *testing.T, node fleetNode) *nearcache.Tagged[string] {
	t.Helper()
	return NewTagged(t, node.Client, nearcache.Config[string]{Codec: nearcache.String(), Load: f.source.Load})
}

func awaitDelivered(t *testing.T, node fleetNode) {
	t.Helper()
	Eventually(t, "nothing is pending", func() bool {
		pending := node.Health().Undelivered
		return pending.Keys+pending.Prefixes == 0
	})
}

func wantPending(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, nearcache.ErrPending) {
		t.Fatalf("the write returned %v, want ErrPending", err)
	}
}
