package gossip

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

const (
	joinTimeout  = 5 * time.Second      // a node that reaches no seed for this long starts alone
	aloneTimeout = 3 * lookInterval / 2 // replaces joinTimeout if this node is its own only seed
	leaveTimeout = 2 * time.Second      // how long Close waits to tell the members that this node leaves
	dialTimeout  = 3 * time.Second      // for TCP, which carries joins and data too large for UDP

	answerers  = 4    // how many goroutines answer retransmission requests
	maxWants   = 1024 // how many retransmission requests may wait; further ones are dropped and retried
	queueDepth = 8192 // how many received packets memberlist queues before it drops some
)

// Transport sends the bus's messages directly to the other members. It implements [broadcast.Transport], and its
// methods may be called from any goroutine.
type Transport struct {
	options Options
	name    string
	members *memberlist.Memberlist
	network *network
	packet  int // the largest message, in bytes, that fits in one UDP packet

	seeds      []seed
	resolver   *net.Resolver
	resolvedAt time.Time // when the seeds were last resolved; only the goroutine of find uses it
	advertised string    // the "host:port" at which other members reach this node

	ctx      context.Context
	stop     context.CancelFunc
	running  sync.WaitGroup
	live     chan struct{}      // closed when this node has joined, or has started alone
	news     background.Signal  // wakes the goroutine of maintain, because work may be due
	found    background.Signal  // wakes the initial join when a member appears or answers
	wants    chan repairRequest // the queue of other members' retransmission requests
	streams  chan struct{}      // a semaphore that limits concurrent TCP sends
	meetings chan struct{}      // a semaphore for the TCP sends that first exchange member lists
	closing  sync.Once
	gone     chan struct{} // closed when Close has finished

	// mu guards the fields below. Never call memberlist with mu held, not even LocalNode. memberlist holds its own lock
	// while it calls the delegate, which takes mu, so that would deadlock.
	mu        sync.Mutex
	closed    bool
	begun     bool  // this node has joined or has started alone, so live is closed
	doubt     error // set while too few members are reachable to send
	listeners map[string]*listener
	peers     map[string]*peer   // the other members, by name
	deaf      map[string]*peer   // the members that only TCP reaches, not UDP
	targets   []*memberlist.Node // the peers' addresses; replaced, never modified, so a copy needs no lock
	lost      map[string]*loss   // members that vanished without announcing their exit
	size      int                // the fleet's expected size, with this node and vanished members
	senders   map[string]*sender
	sent      *store
	received  *store
	number    uint64          // the sequence number of the last frame that this node sent
	sentAt    time.Time       // when the last frame was sent
	told      uint64          // this node's highest sequence number that tailLocked need not announce
	tellAt    time.Time       // the deadline for announcing the last sequence number to all
	remindAt  time.Time       // when the next acknowledgement request is repeated
	checkAt   time.Time       // when a few members are next probed for reachability
	lag       time.Duration   // an estimate of how long members take to acknowledge
	owed      map[string]bool // the members that await this node's acknowledgement; true: over TCP

	transfers map[flow]transfer // the latest answer over TCP of each flow

	places     map[netip.AddrPort]*place // the addresses to which the seeds resolve
	unresolved map[string]error          // the DNS error of each seed that does not resolve
	visits     int                       // how many join attempts are running
	lookedAt   time.Time                 // when this node first looked for members
	met        bool                      // this node has seen another member at least once
	strict     bool                      // merge only with nodes whose seeds match: see showStrictness
}

var _ broadcast.Transport = (*Transport)(nil)

var errJoining = errors.New("gossip: no seed has been reached yet")

// New returns a transport, which listens at once and joins in the background. It succeeds even if no seed is reachable.
func New(options Options) (*Transport, error) {
	options, bind, advertise, err := options.validate()
	if err != nil {
		return nil, err
	}
	t := newTransport(options)
	config := memberlist.DefaultLANConfig()
	config.BindAddr, config.BindPort = bind.host, bind.port
	config.AdvertisePort = bind.port
	if options.Advertise != "" {
		config.AdvertiseAddr, config.AdvertisePort = advertise.host, advertise.port
	}
	config.TCPTimeout = dialTimeout
	config.HandoffQueueDepth = queueDepth
	config.EnableCompression = false // packets are small, and LZW for each member costs more than it saves
	if options.Configure != nil {
		options.Configure(config)
	}
	config.Name = t.name
	config.Keyring, config.SecretKey = options.Keyring, nil
	config.Label = options.Label
	config.Delegate, config.Events = (*delegate)(t), (*delegate)(t)
	config.DelegateProtocolVersion, config.DelegateProtocolMin, config.DelegateProtocolMax = protocolVersion, protocolVersion, protocolVersion
	config.Merge = merger{t, config.Merge}
	config.LogOutput, config.Logger = nil, logger(options.Logger)
	t.packet = config.UDPBufferSize - packetOverhead - len(options.Label)
	t.resolver = resolver(config.DNSConfigPath)

	t.ctx, t.stop = context.WithCancel(context.Background())
	if t.network, err = newNetwork(t.name, config, t.outward); err != nil {
		t.stop()
		return nil, fmt.Errorf("gossip: listen on %s: %w", options.Bind, err)
	}
	config.Transport = t.network
	// Set the advertised address before memberlist.Create, because another member may call the delegate while Create
	// still runs.
	// An error here also makes memberlist.Create fail, which reports it.
	if ip, port, err := t.network.FinalAdvertiseAddr(config.AdvertiseAddr, config.AdvertisePort); err == nil {
		t.advertised = net.JoinHostPort(ip.String(), strconv.Itoa(port))
	}
	if t.members, err = memberlist.Create(config); err != nil {
		t.stop()
		_ = t.network.Shutdown()
		return nil, fmt.Errorf("gossip: listen on %s: %w", options.Bind, err)
	}
	t.running.Go(t.find)
	t.running.Go(t.maintain)
	for range answerers {
		t.running.Go(t.answerAll)
	}
	return t, nil
}

func newTransport(options Options) *Transport {
	var suffix [6]byte
	_, _ = rand.Read(suffix[:]) // never fails: see crypto/rand
	return &Transport{
		options: options,
		name:    options.Name + "-" + hex.EncodeToString(suffix[:]),
		live:    make(chan struct{}), gone: make(chan struct{}),
		news: background.NewSignal(), found: background.NewSignal(),
		wants:   make(chan repairRequest, maxWants),
		streams: make(chan struct{}, maxStreams), meetings: make(chan struct{}, maxMeetings),
		listeners: make(map[string]*listener), senders: make(map[string]*sender),
		peers: make(map[string]*peer), deaf: make(map[string]*peer), lost: make(map[string]*loss), owed: make(map[string]bool),
		places: make(map[netip.AddrPort]*place), seeds: seedsOf(options), strict: true,
		sent: newStore(options.RetainBytes), received: newStore(options.RetainBytes),
		transfers: make(map[flow]transfer),
	}
}

// seedsOf parses Options.Seeds, which must have been validated.
func seedsOf(options Options) (seeds []seed) {
	for _, text := range options.Seeds {
		if s, err := parseSeed(text); err == nil {
			seeds = append(seeds, s)
		}
	}
	return seeds
}

// outward returns the IP address to advertise when this node listens on all interfaces.
func (t *Transport) outward() net.IP {
	return outward(slices.SortedFunc(maps.Keys(t.resolve(t.ctx).places), netip.AddrPort.Compare))
}

// packetOverhead is an upper bound on the bytes that memberlist adds to a UDP packet: encryption, a checksum and
// message types.
const packetOverhead = 64

// Addr returns the "host:port" at which other members reach this node. They can use it as a seed.
func (t *Transport) Addr() string { return t.members.LocalNode().Address() }

// Members returns the sorted names of the members that are known to be alive, including this node.
func (t *Transport) Members() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	names := slices.AppendSeq([]string{t.name}, maps.Keys(t.peers))
	slices.Sort(names)
	return names
}

// Capabilities implements [broadcast.Transport].
func (t *Transport) Capabilities() broadcast.Capabilities {
	return broadcast.Capabilities{System: "gossip", Ordered: true, MaxFrame: maxFrame}
}

// Send implements [broadcast.Transport].
func (t *Transport) Send(ctx context.Context, f broadcast.Frame) error {
	if ctx.Err() != nil {
		return background.Cause(ctx)
	}
	if len(f.Data) > maxFrame {
		return fmt.Errorf("%w: a frame of %d bytes, at most %d are allowed", broadcast.ErrTooLarge, len(f.Data), maxFrame)
	}
	t.mu.Lock()
	switch {
	case t.closed:
		t.mu.Unlock()
		return broadcast.ErrClosed
	case !t.begun:
		defer t.mu.Unlock()
		return t.joiningLocked()
	case t.doubt != nil:
		defer t.mu.Unlock()
		return t.doubt
	}
	t.sentAt = time.Now()
	if t.told == t.number {
		if f.Control {
			// Skip the usual announcement of the last frame's number (see tailLocked). If a heartbeat is lost, the next
			// heartbeat makes up for it.
			t.told++
		} else {
			t.tellAt = t.sentAt.Add(maxTailDelay)
		}
	}
	t.number++
	number, targets := t.number, t.targets
	encoded := appendFrame(make([]byte, 0, len(f.Data)+len(f.Topic)+len(t.name)+16), t.name, number, f.Topic, f.Data)
	t.sent.add(id{t.name, number}, encoded)
	message := appendSized([]byte{kindFrames}, encoded)
	if len(message) > t.packet {
		message = t.ownDigestLocked() // too large for UDP: announce its number, and the members request it
	}
	for _, p := range t.deaf {
		t.carryLocked(p)
	}
	t.mu.Unlock()
	t.news.Give() // maintain announces this frame's number soon, so that members can detect its loss
	t.sendAll(targets, message)
	return nil
}

// sendAll sends a UDP packet to each target. It ignores errors, because members request lost frames again.
func (t *Transport) sendAll(targets []*memberlist.Node, message []byte) {
	for _, target := range targets {
		_ = t.members.SendBestEffort(target, message)
	}
}

// Listen implements [broadcast.Transport].
func (t *Transport) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	select {
	case <-t.live:
	case <-t.ctx.Done():
		return nil, broadcast.ErrClosed
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", background.Cause(ctx), t.Health().Err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, broadcast.ErrClosed
	}
	l := &listener{transport: t, topic: topic, receiver: receiver}
	t.listeners[topic] = l
	if t.doubt != nil {
		receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect, Open: true})
	}
	return l, nil
}

type listener struct {
	transport *Transport
	topic     string
	receiver  broadcast.Receiver
}

// DownCause returns why this node doubts that it reaches the fleet. The bus puts it into the error of a Reloader.
func (l *listener) DownCause() error {
	l.transport.mu.Lock()
	defer l.transport.mu.Unlock()
	return l.transport.doubt
}

// Close implements [broadcast.Listener].
func (l *listener) Close(context.Context) error {
	l.transport.mu.Lock()
	defer l.transport.mu.Unlock()
	if l.transport.listeners[l.topic] == l {
		delete(l.transport.listeners, l.topic)
	}
	return nil
}

// tellLocked reports a gap, which means that messages may be missing, to the listener of every topic.
func (t *Transport) tellLocked(gap broadcast.Gap) {
	for _, l := range t.listeners {
		l.receiver.Gap(gap)
	}
}

// Close implements [broadcast.Transport]. It tells the other members that this node leaves. Until it returns, they can
// still request frames that they have missed.
func (t *Transport) Close(ctx context.Context) error {
	t.closing.Do(func() {
		t.mu.Lock()
		t.closed = true
		clear(t.listeners)
		targets, digest := t.targets, t.ownDigestLocked()
		var deaf []*memberlist.Node
		for _, p := range t.deaf {
			deaf = append(deaf, p.node)
		}
		t.mu.Unlock()
		go func() {
			defer close(t.gone)
			t.sendAll(targets, digest)
			timeout := leaveTimeout
			if deadline, ok := ctx.Deadline(); ok {
				timeout = max(min(timeout, time.Until(deadline)/2), time.Millisecond)
			}
			t.streamAll(deaf, digest, timeout)
			_ = t.members.Leave(timeout) // a member that misses the announcement detects the exit as a failure
			_ = t.members.Shutdown()     // Shutdown always returns nil
			t.stop()
			t.running.Wait()
		}()
	})
	return plumbing.Await(ctx, "gossip: still leaving", t.gone)
}
