package peers

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/ratelimit"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/settings"
	"github.com/go-nearcache/nearcache/telemetry"
	"github.com/go-nearcache/nearcache/tracking"
)

// The type and the version of a message say what it announces. A node that does not know them flushes L1, so later releases can add types.
const (
	announcementVersion = 1

	announcementKeys       = "keys"       // the payload lists changed keys
	announcementEverything = "everything" // no payload: flush L1
)

// announcementBytes limits the payload of one message. The transport may have a lower limit.
const announcementBytes = 64 << 10

// A Config describes a Link.
type Config struct {
	settings.Settings
	Bus     *broadcast.Bus
	Topic   string
	Servers *servers.Pool
	Handler Handler
	Spawn   func(do func(context.Context)) // runs do on a goroutine that Close waits for, unless the node is closed

	Source  bool // the link is the source of invalidations; otherwise it serves degraded nodes
	Bounded bool // the source fences its subscription, and so has a watermark
	NoRedis bool

	Embedded net.Addr // identifies the node's embedded store; nil without one

	StaleLimit time.Duration // of ServeStale for a source without a watermark, or 0
}

// Handler passes the messages of other nodes to the caches. Message handlers call its methods, so none may wait for the bus.
type Handler interface {
	Announced(key string)              // another node has written the key
	ForgetAll(why servers.FlushReason) // flushes L1
	Adopt(bypasses map[string]Bypass)  // applies the settings that are newer than the known ones
	Bypasses() map[string]Bypass       // returns the known settings, by cache name

	// Translate precedes Announced unless both nodes share a Redis: see mixed.go. A node with Redis deletes the item
	// there. A node without Redis maps the Redis key of a tagged item to its own.
	Translate(key string)
}

// A Link connects a node to the others over a bus. There are two kinds:
//
//   - Without Redis, or with RequireBus, it takes the place of the tracking connections: see source.go.
//   - Otherwise it serves degraded nodes. All nodes announce what they write, degraded or not.
type Link struct {
	Config
	subscription   atomic.Pointer[broadcast.Subscription] // its handler may run before it is set
	log            ratelimit.Limit
	stopStaleLimit func() // of the subscription's goroutine
	heartbeats     background.Group
	beatNow        background.Signal // ends the pause between heartbeats
	fences         atomic.Uint64     // numbers the fences as they begin

	question, answer throttle // about the bypasses
	writers          writers  // of the subscription's goroutine

	writerWithoutRedis, unknownWriter sighting // see mixed.go

	delivery sync.Mutex // held while the link changes state and tells the servers
	attached map[*servers.Tracking]bool
	down     bool   // a gap is open
	failed   uint64 // the number of the latest fence that has failed
	covered  uint64 // L1 has applied every write that preceded the fence with this number

	mu      sync.Mutex
	status  tracking.Status
	beating time.Time // when the running heartbeat began, or zero
}

// New makes the link, which Subscribe opens.
func New(config Config) *Link {
	l := &Link{Config: config, stopStaleLimit: func() {}, beatNow: background.NewSignal(), attached: make(map[*servers.Tracking]bool)}
	l.status.Server.Address = l.Bus.Capabilities().System
	// Live first: what comes before Subscribe returns may already be told by a gap.
	l.live(false)
	return l
}

// Subscribe begins to hear the other nodes. A bounded link also tests its fence.
func (l *Link) Subscribe(ctx context.Context) error {
	subscription, err := l.Bus.Subscribe(ctx, l.Topic, broadcast.Handler{Message: l.message, Gap: l.gap, Closed: l.closed})
	if err != nil {
		return fmt.Errorf("nearcache: Options.Bus: %w", err)
	}
	l.subscription.Store(subscription)
	siblings.add(l)
	l.askBypasses()
	if !l.Bounded {
		return nil
	}
	if err := firstFence(ctx, subscription); err != nil {
		return fmt.Errorf("nearcache: Options.Tracking is RequireBus, which needs a fence of Options.Bus: %w", err)
	}
	l.heartbeats.Start(l.heartbeatLoop)
	return nil
}

func (l *Link) message(_ context.Context, m broadcast.Message) error {
	if m.Type != announcementAskBypass && m.Type != announcementBypass {
		l.writers.add(m.Origin)
	}
	if !l.hear(m) {
		l.forget() // it may have been anything
	}
	return nil
}

// hear applies another node's message. It reports false for an unknown or malformed message.
func (l *Link) hear(m broadcast.Message) (understood bool) {
	if m.Version != announcementVersion {
		return false
	}
	switch m.Type {
	case announcementKeys:
		l.noteWrite(m)
		translates := l.translates(m)
		keys, err := decodeKeys(m.Payload)
		for _, key := range keys {
			if translates {
				l.Handler.Translate(key)
			}
			l.Handler.Announced(key)
		}
		return err == nil
	case announcementEverything:
		l.noteWrite(m)
		l.Handler.ForgetAll(servers.FlushManual)
	case announcementBypass:
		var settings map[string]Bypass
		if json.Unmarshal(m.Payload, &settings) != nil {
			return false
		}
		l.Handler.Adopt(settings)
	case announcementAskBypass:
		l.answerBypasses()
	default:
		return false
	}
	return true
}

// Help tells degraded nodes what was written. The write succeeds even if the bus fails, or does not accept a message within
// RemoteTimeout. A degraded node then sees the write after DegradedTTL.
func (l *Link) Help(ctx context.Context, keys []string) {
	l.help(context.WithoutCancel(ctx), keys, l.publishWithin(l.RemoteTimeout))
}

// HelpLater is Help without the wait for the broker.
func (l *Link) HelpLater(keys []string) { l.help(context.Background(), keys, l.enqueue) }

// A sender is publish or enqueue.
type sender func(ctx context.Context, kind string, payload []byte) error

func (l *Link) help(ctx context.Context, keys []string, send sender) {
	if err := l.announce(ctx, keys, send); err != nil && l.log.Allow(time.Second) {
		l.Warn(ctx, "nearcache: the bus failed: degraded nodes may miss an invalidation", err)
	}
}

// Announce tells every other node that keys changed. It returns when the broker has accepted that: see publishWithin.
func (l *Link) Announce(ctx context.Context, keys []string, timeout time.Duration) error {
	return l.announce(ctx, keys, l.publishWithin(timeout))
}

// publishWithin returns publish with a timeout. Each message has its own, because many keys take
// many round trips on a healthy broker.
func (l *Link) publishWithin(timeout time.Duration) sender {
	return func(ctx context.Context, kind string, payload []byte) error {
		ctx, cancel := background.WithTimeout(ctx, timeout)
		defer cancel()
		return l.publish(ctx, kind, payload)
	}
}

func (l *Link) announce(ctx context.Context, keys []string, send sender) error {
	limit := min(announcementBytes, l.Bus.MaxPayload(l.Topic)-redisHeaderBytes)
	for len(keys) > 0 {
		payload := []byte(nil)
		n := 0
		for n < len(keys) && len(payload)+binary.MaxVarintLen32+len(keys[n]) <= limit {
			payload = appendKey(payload, keys[n])
			n++
		}
		if n == 0 { // no message is large enough for the key, so the others cannot be told which one it is
			return send(ctx, announcementEverything, nil)
		}
		if err := send(ctx, announcementKeys, payload); err != nil {
			return err
		}
		keys = keys[n:]
	}
	return nil
}

// AnnounceEverything tells every other node to forget all that it holds.
func (l *Link) AnnounceEverything(ctx context.Context) error {
	return l.publish(ctx, announcementEverything, nil)
}

// publish waits until the broker has accepted the message. If only degraded nodes need the message, no write waits for a broker that is
// away. The message stays in the outbox, and is seen as a gap if it cannot be sent.
func (l *Link) publish(ctx context.Context, kind string, payload []byte) error {
	if !l.Source && !l.Bus.Live(l.Topic) {
		return l.enqueue(ctx, kind, payload)
	}
	return l.Bus.Publish(ctx, l.tellSiblings(kind, payload))
}

// enqueue leaves the message in the outbox.
func (l *Link) enqueue(ctx context.Context, kind string, payload []byte) error {
	return l.Bus.Enqueue(ctx, l.tellSiblings(kind, payload))
}

// tellSiblings hands a message to the other links on this bus, and returns it.
func (l *Link) tellSiblings(kind string, payload []byte) broadcast.Message {
	m := broadcast.Message{Topic: l.Topic, Type: kind, Version: announcementVersion, Payload: payload}
	m.Headers = map[string]string{redisHeader: string(l.ownKind())}
	heard := m
	heard.Origin = l.Bus.Origin()
	for _, sibling := range siblings.of(l) {
		sibling.hear(heard)
	}
	return m
}

// Away returns an error while the broker is known to accept no messages. A subscription that is down does not show
// that: a cluster may take a minute to resume it.
func (l *Link) Away() error {
	if l.Bus.SendError(l.Topic) == nil {
		return nil
	}
	return fmt.Errorf("%w: the broker is unavailable", broadcast.ErrUndelivered)
}

// A list of keys is the length of each as a varint, and its bytes: keys may be any bytes.
func appendKey(payload []byte, key string) []byte {
	return append(binary.AppendUvarint(payload, uint64(len(key))), key...)
}

var errAnnouncement = errors.New("nearcache: the invalidation message is malformed")

func decodeKeys(payload []byte) (keys []string, err error) {
	for len(payload) > 0 {
		length, n := binary.Uvarint(payload)
		if n <= 0 || length > uint64(len(payload)-n) {
			return nil, errAnnouncement
		}
		keys = append(keys, string(payload[n:n+int(length)]))
		payload = payload[n+int(length):]
	}
	return keys, nil
}

// Status returns the state of the link.
func (l *Link) Status() tracking.Status {
	l.mu.Lock()
	defer l.mu.Unlock()
	status := l.status
	if !l.beating.IsZero() { // no fence is faster than one that began earlier
		status.RoundTrip = max(status.RoundTrip, time.Since(l.beating)/2)
	}
	return status
}

// Snapshot returns the link's metrics. Without a watermark, its staleness is how long it has been down.
func (l *Link) Snapshot() telemetry.LinkSnapshot {
	status, broker := l.Status(), l.Bus.Capabilities()
	snapshot := telemetry.LinkSnapshot{Server: telemetry.ParseServer(cmp.Or(broker.Address, broker.System)), Bus: true, Reconnects: int64(status.Reconnects)}
	if l.Bounded {
		snapshot.Staleness = time.Since(status.AsOf)
	} else if !status.Live {
		snapshot.Staleness = time.Since(status.Since)
	}
	return snapshot
}

// Close ends the subscription, if there is one. The bus belongs to the caller.
func (l *Link) Close(ctx context.Context) error {
	if l == nil || l.subscription.Load() == nil {
		return nil
	}
	siblings.remove(l)
	return errors.Join(l.heartbeats.Stop(ctx), l.subscription.Load().Close(ctx))
}
