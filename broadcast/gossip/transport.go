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
	"github.com/go-nearcache/nearcache/internal/background"
)

const (
	joinTimeout  = 5 * time.Second      // after which a node that reaches no seed begins by itself
	aloneTimeout = 3 * lookInterval / 2 // … if all seeds are this node itself, and others would have found it
	leaveTimeout = 2 * time.Second      // for the news that this node leaves
	dialTimeout  = 3 * time.Second      // for TCP: joining, and frames that do not fit a packet

	answerers  = 4    // how many members that miss frames are answered at the same time
	maxWants   = 1024 // how many may wait for that; what is beyond is asked for again
	queueDepth = 8192 // packets that memberlist keeps when they come faster than they are taken
)

// Transport carries frames between members. It implements [broadcast.Transport]; its methods may be called from any goroutine.
type Transport struct {
	options Options
	name    string
	members *memberlist.Memberlist
	network *network
	packet  int // the largest message that is sent as a packet

	seeds      []seed
	resolver   *net.Resolver
	resolvedAt time.Time // of the goroutine that finds members
	advertised string    // where others reach this node

	ctx      context.Context
	stop     context.CancelFunc
	running  sync.WaitGroup
	live     chan struct{}     // closed when this node has joined, or has begun by itself
	news     background.Signal // tells the maintenance that something is due
	found    chan struct{}     // tells that a member has answered
	wants    chan []byte       // what others ask for
	streams  chan struct{}     // holds one for each connection that is being made …
	meetings chan struct{}     // … or in this, if all members are exchanged on it
	closing  sync.Once
	gone     chan struct{} // closed when Close has finished

	// Events of memberlist come under its lock, so it must not be called with mu held, not even for the local node.
	mu        sync.Mutex
	closed    bool
	begun     bool  // live is closed
	doubt     error // why messages do not pass; nil: they do
	listeners map[string]*listener
	peers     map[string]*peer   // the other members
	deaf      map[string]*peer   // those whom packets do not reach
	targets   []*memberlist.Node // the peers' nodes, replaced at every change
	lost      map[string]*loss   // members that went without leaving
	size      int                // how many members, this one included, there were before some were lost
	senders   map[string]*sender
	sent      *store
	received  *store
	number    uint64          // of the frame sent last
	sentAt    time.Time       // when that was
	told      uint64          // the last number that all members have been told of after the fact
	tellAt    time.Time       // when they are told at the latest
	remindAt  time.Time       // when somebody is asked again to confirm
	checkAt   time.Time       // when some are asked although nothing is sent
	lag       time.Duration   // how long members take to answer
	owed      map[string]bool // who wants to be told that its number is known; true: over TCP

	places     map[netip.AddrPort]*place // where the seeds lead to
	unresolved map[string]error          // seeds that lead nowhere
	visits     int                       // addresses that are being tried
	lookedAt   time.Time                 // when they were tried first
	met        bool                      // this node has been among others
	strict     bool                      // what others are told of that, see showStrictness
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
	// The address has to be known before the first member brings news, which may be while memberlist is being made.
	if ip, port, err := t.network.FinalAdvertiseAddr(config.AdvertiseAddr, config.AdvertisePort); err == nil { // otherwise memberlist fails, too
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
		live:    make(chan struct{}), news: make(chan struct{}, 1), found: make(chan struct{}, 1), gone: make(chan struct{}),
		wants: make(chan []byte, maxWants), streams: make(chan struct{}, maxStreams), meetings: make(chan struct{}, maxMeetings),
		listeners: make(map[string]*listener), senders: make(map[string]*sender),
		peers: make(map[string]*peer), deaf: make(map[string]*peer), lost: make(map[string]*loss), owed: make(map[string]bool),
		places: make(map[netip.AddrPort]*place), seeds: seedsOf(options), strict: true,
		sent: newStore(options.RetainBytes), received: newStore(options.RetainBytes),
	}
}

// seedsOf takes apart what has been validated.
func seedsOf(options Options) (seeds []seed) {
	for _, text := range options.Seeds {
		if s, err := parseSeed(text); err == nil {
			seeds = append(seeds, s)
		}
	}
	return seeds
}

// outward finds the address for others when this node listens on all of them.
func (t *Transport) outward() net.IP {
	return outward(slices.SortedFunc(maps.Keys(t.resolve(t.ctx).places), netip.AddrPort.Compare))
}

// packetOverhead bounds what memberlist adds to a packet: encryption, a checksum, and types.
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
			t.told++ // the next one tells what this one does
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
		message = t.ownDigestLocked() // who wants it asks for it
	}
	for _, p := range t.deaf {
		t.carryLocked(p)
	}
	t.mu.Unlock()
	t.news.Give() // to tell the number once more when nothing follows
	t.sendAll(targets, message)
	return nil
}

// sendAll sends a packet to members. One that is lost is repaired, so an error needs no care.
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

// Close implements [broadcast.Listener].
func (l *listener) Close(context.Context) error {
	l.transport.mu.Lock()
	defer l.transport.mu.Unlock()
	if l.transport.listeners[l.topic] == l {
		delete(l.transport.listeners, l.topic)
	}
	return nil
}

// tellLocked reports a gap to every listener.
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
			_ = t.members.Leave(timeout) // who does not hear of it notices that this node is gone
			_ = t.members.Shutdown()     // it has no error to tell
			t.stop()
			t.running.Wait()
		}()
	})
	return plumbing.Await(ctx, "gossip: still leaving", t.gone)
}
