package broadcast

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A Network connects the buses of one process without a broker. Use it in tests, and in programs that run as a single
// process.
type Network struct {
	options NetworkOptions

	mu         sync.Mutex
	transports []*memoryTransport
	faults     Faults
	random     *rand.Rand
	back       chan struct{}  // non-nil while disconnected; Connect closes it
	late       sync.WaitGroup // frames that Faults.Jitter is delaying
}

// NetworkOptions configure a [Network].
type NetworkOptions struct {
	// Unordered makes the transports declare that frames may be reordered or silently lost, as with gossip. By default
	// their [Capabilities] have Ordered and Signals, as with Redis Pub/Sub.
	Unordered bool
	// MaxFrame is the size of the largest frame in bytes. Default: no limit.
	MaxFrame int
	// Seed makes the faults repeatable.
	Seed uint64
}

// Faults are the failures that a [Network] injects. Loss, Duplication and Corruption are probabilities from 0 to 1, for
// each frame and receiving node.
type Faults struct {
	Loss        float64
	Duplication float64
	Corruption  float64
	// Jitter is the maximum random delay of a frame. Delayed frames overtake each other.
	Jitter time.Duration
}

// NewNetwork returns an in-memory network without faults. Give each bus its own [Network.Transport].
//
// The network delivers each frame in order before Send returns, unless [Network.SetFaults] or [Network.Disconnect]
// interferes. It has no replay. Its transports have a fence, which waits for delayed frames and reports lost frames as
// a gap.
func NewNetwork(options NetworkOptions) *Network {
	return &Network{options: options, random: rand.New(rand.NewPCG(options.Seed, 0))}
}

// Transport returns a new transport on the network, for one bus.
func (n *Network) Transport() Transport {
	t := &memoryTransport{network: n, listeners: make(map[string]*memoryListener)}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.transports = append(n.transports, t)
	return t
}

// SetFaults changes the faults for the frames sent from now on.
func (n *Network) SetFaults(faults Faults) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = faults
}

// Disconnect simulates an outage of the broker until Connect is called. Send fails, and listeners get an open gap.
func (n *Network) Disconnect() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.back == nil {
		n.back = make(chan struct{})
		n.signal(Gap{Reason: Reconnect, Open: true})
	}
}

// Connect ends a Disconnect, and listeners get a closed gap.
func (n *Network) Connect() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.back != nil {
		close(n.back)
		n.back = nil
		n.signal(Gap{Reason: Reconnect})
	}
}

func (n *Network) signal(gap Gap) {
	if n.options.Unordered {
		return // an unordered network reports no disconnects, so only sequence numbers reveal a loss
	}
	for _, t := range n.transports {
		for _, l := range t.listeners {
			l.receiver.Gap(gap)
		}
	}
}

var errAway = errors.New("broadcast: the network is disconnected")

// send delivers a frame to every node. It holds the lock during delivery to preserve the order, which is safe because
// receivers never block.
func (n *Network) send(from *memoryTransport, frame Frame) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case from.closed:
		return ErrClosed
	case n.back != nil:
		return errAway
	}
	for _, t := range n.transports {
		l := t.listeners[frame.Topic]
		if l == nil {
			continue
		}
		copies := 1
		if n.random.Float64() < n.faults.Loss {
			copies = 0
			l.lost = l.lost || !frame.Control
		} else if n.random.Float64() < n.faults.Duplication {
			copies = 2
		}
		for range copies {
			data := bytes.Clone(frame.Data)
			if n.random.Float64() < n.faults.Corruption {
				data[n.random.IntN(len(data))] ^= 1 << n.random.IntN(8)
				// The receiver may take a corrupted frame for another program's and report no gap. So the next fence
				// must report the loss.
				l.lost = l.lost || !frame.Control
			}
			n.deliver(t, frame.Topic, l, data)
		}
	}
	return nil
}

// deliver passes a frame to a receiver, at once or after a random delay of up to Faults.Jitter.
func (n *Network) deliver(t *memoryTransport, topic string, l *memoryListener, data []byte) {
	if n.faults.Jitter <= 0 {
		l.receiver.Frame(data)
		return
	}
	n.late.Add(1)
	arrived := make(chan struct{})
	l.late[arrived] = struct{}{}
	time.AfterFunc(time.Duration(n.random.Int64N(int64(n.faults.Jitter))), func() {
		defer n.late.Done()
		n.mu.Lock()
		defer n.mu.Unlock()
		if t.listeners[topic] == l {
			l.receiver.Frame(data)
		}
		delete(l.late, arrived)
		close(arrived)
	})
}

type memoryTransport struct {
	network   *Network
	listeners map[string]*memoryListener // guarded by network.mu
	closed    bool                       // guarded by network.mu
}

// Capabilities implements [Transport].
func (t *memoryTransport) Capabilities() Capabilities {
	ordered := !t.network.options.Unordered
	return Capabilities{
		System: "memory", Ordered: ordered, Signals: ordered, Echo: true, MaxFrame: t.network.options.MaxFrame,
	}
}

// Send implements [Transport].
func (t *memoryTransport) Send(ctx context.Context, frame Frame) error {
	if err := ctx.Err(); err != nil {
		return background.Cause(ctx)
	}
	if limit := t.network.options.MaxFrame; limit > 0 && len(frame.Data) > limit {
		return ErrTooLarge
	}
	return t.network.send(t, frame)
}

// Listen implements [Transport].
func (t *memoryTransport) Listen(ctx context.Context, topic string, receiver Receiver) (Listener, error) {
	for {
		listener, back, err := t.listen(topic, receiver)
		if back == nil {
			return listener, err
		}
		if err := background.Wait(ctx, back); err != nil {
			return nil, err
		}
	}
}

// listen registers a listener. While the network is disconnected, it instead returns a channel that is closed at the
// reconnect.
func (t *memoryTransport) listen(topic string, receiver Receiver) (Listener, <-chan struct{}, error) {
	t.network.mu.Lock()
	defer t.network.mu.Unlock()
	if t.closed {
		return nil, nil, ErrClosed
	}
	if t.network.back != nil {
		return nil, t.network.back, nil
	}
	l := &memoryListener{transport: t, topic: topic, receiver: receiver, late: make(map[chan struct{}]struct{})}
	t.listeners[topic] = l
	return l, nil, nil
}

// Fence implements [Fencer].
func (t *memoryTransport) Fence(ctx context.Context, topic string) error {
	late, err := t.reportLoss(topic)
	for i := 0; i < len(late) && err == nil; i++ {
		err = background.Wait(ctx, late[i])
	}
	return err
}

// reportLoss reports a gap to the topic's receiver if a frame was lost since the last call. It returns a channel for
// each delayed frame, which is closed when that frame arrives.
func (t *memoryTransport) reportLoss(topic string) ([]chan struct{}, error) {
	t.network.mu.Lock()
	defer t.network.mu.Unlock()
	l := t.listeners[topic]
	switch {
	case l == nil:
		return nil, ErrClosed
	case t.network.back != nil:
		return nil, errAway
	case l.lost:
		l.lost = false
		l.receiver.Gap(Gap{Reason: SeqHole})
	}
	return slices.Collect(maps.Keys(l.late)), nil
}

// Close implements [Transport].
func (t *memoryTransport) Close(context.Context) error {
	n := t.network
	n.mu.Lock()
	t.closed = true
	clear(t.listeners)
	n.transports = slices.DeleteFunc(n.transports, func(other *memoryTransport) bool { return other == t })
	last := len(n.transports) == 0
	n.mu.Unlock()
	if last {
		n.late.Wait()
	}
	return nil
}

type memoryListener struct {
	transport *memoryTransport
	topic     string
	receiver  Receiver

	// network.mu guards these fields.
	late map[chan struct{}]struct{} // one channel for each delayed frame, closed when the frame arrives
	lost bool                       // messages were lost since the last fence
}

// Close implements [Listener].
func (l *memoryListener) Close(context.Context) error {
	l.transport.network.mu.Lock()
	defer l.transport.network.mu.Unlock()
	if l.transport.listeners[l.topic] == l {
		delete(l.transport.listeners, l.topic)
	}
	return nil
}
