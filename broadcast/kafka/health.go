package kafka

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/go-nearcache/nearcache/internal/background"
)

// health learns from a client whether requests of one kind are answered. The client itself reconnects and asks again without
// telling.
type health struct {
	key    int16  // of the requests
	onLoss func() // called when they are not answered any more; it must not block
	known  *atomic.Bool
	topics sync.Map // topic → the *kgo.Client that uses it

	mu      sync.Mutex
	broken  chan struct{} // closed while they are not
	cause   error         // why
	lost    time.Time     // the latest failure
	good    time.Time     // the latest answer
	waiting map[context.Context]context.CancelCauseFunc
}

var (
	_ kgo.HookBrokerConnect = (*health)(nil)
	_ kgo.HookBrokerWrite   = (*health)(nil)
	_ kgo.HookBrokerRead    = (*health)(nil)
)

func newHealth(key int16, known *atomic.Bool, onLoss func()) *health {
	return &health{
		key: key, onLoss: onLoss, known: known, broken: make(chan struct{}), waiting: make(map[context.Context]context.CancelCauseFunc),
	}
}

// OnBrokerConnect implements [kgo.HookBrokerConnect].
func (h *health) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err == nil || errors.Is(err, context.Canceled) { // a canceled attempt says nothing about the broker
		return
	}
	if !h.isBystander(broker.NodeID) {
		h.fail(err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, cancel := range h.waiting {
		cancel(err)
	}
}

// isBystander reports whether only other brokers lead the client's topics. The client asks any broker for metadata.
func (h *health) isBystander(broker int32) (bystander bool) {
	for topic, client := range h.topics.Range {
		leader, _, _ := client.(*kgo.Client).PartitionLeader(topic.(string), partition) // the leader is negative if it is unknown
		if leader == broker {
			return false
		}
		bystander = bystander || leader >= 0
	}
	return bystander
}

// OnBrokerWrite implements [kgo.HookBrokerWrite].
func (h *health) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == h.key && err != nil {
		h.fail(err)
	}
}

// OnBrokerRead implements [kgo.HookBrokerRead].
func (h *health) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if err != nil {
		if key == h.key {
			h.fail(err)
		}
		return
	}
	switch key {
	case h.key:
		h.answered()
	case kmsg.ApiVersions.Int16(), kmsg.SASLHandshake.Int16(), kmsg.SASLAuthenticate.Int16():
		return // anybody is answered
	}
	h.known.Store(true)
}

func (h *health) fail(err error) {
	if errors.Is(err, context.Canceled) || errors.Is(err, kgo.ErrClientClosed) {
		return // the client itself has broken it off
	}
	h.mu.Lock()
	h.cause, h.lost = err, time.Now()
	first := !h.isBroken()
	if first {
		close(h.broken)
	}
	h.mu.Unlock()
	if first {
		h.onLoss()
	}
}

func (h *health) answered() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.good = time.Now()
	if h.isBroken() {
		h.broken = make(chan struct{})
	}
}

func (h *health) isBroken() bool {
	select {
	case <-h.broken:
		return true
	default:
		return false
	}
}

// state returns a channel that is closed when requests are not answered, now or from some time on. cause says why they were not
// answered the last time.
func (h *health) state() (broken <-chan struct{}, cause error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.broken, h.cause
}

// impatient returns a context that ends when the client cannot connect, with that as its cause. Otherwise the client would go on
// trying until the time is up, and say only that the time is up.
func (h *health) impatient(ctx context.Context) (context.Context, context.CancelFunc) {
	h.mu.Lock()
	defer h.mu.Unlock()
	ctx, cancel := background.WithCancelCause(ctx)
	h.waiting[ctx] = cancel
	return ctx, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.waiting, ctx)
		cancel(nil)
	}
}

// lastLoss is when a request was not answered the last time.
func (h *health) lastLoss() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lost
}

// allSince reports whether no request has failed since a time, and one has been answered.
func (h *health) allSince(at time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return at.After(h.lost) && h.good.After(h.lost)
}
