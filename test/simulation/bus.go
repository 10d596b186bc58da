package simulation

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A busRoute is one node's connection to the broker. It can lag, freeze and be cut, and it keeps the order of frames, gaps and fences.
// A node listens on one topic.
type busRoute struct {
	broadcast.Fencer
	latency time.Duration // one way

	mu       sync.Mutex
	receiver broadcast.Receiver // nil unless the node listens
	inFlight []delivery
	delay    time.Duration
	thawed   chan struct{} // nil unless frozen
	isCut    bool
	away     bool // the whole network is disconnected
	dropping bool

	beginRefusal func() (end func()) // nil unless the broker refuses frames
	endRefusal   func()              // nil until it has refused one
}

// A delivery is a frame, a gap, or the reply to a fence.
type delivery struct {
	due   time.Time
	frame []byte
	gap   broadcast.Gap
	reply chan<- error
}

var (
	errBusCut     = errors.New("the connection to the broker is cut")
	errBusRefuses = errors.New("the broker has too few replicas")
)

func (r *busRoute) Capabilities() broadcast.Capabilities {
	capabilities := r.Fencer.Capabilities()
	capabilities.Replay = true
	return capabilities
}

// travel takes a request to the broker, or an acknowledgement back.
func (r *busRoute) travel(ctx context.Context) error {
	if err := background.Pause(ctx, r.latency); err != nil {
		return err
	}
	r.mu.Lock()
	thawed := r.thawed
	r.mu.Unlock()
	if thawed != nil {
		select {
		case <-thawed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isCut {
		return errBusCut
	}
	return nil
}

func (r *busRoute) Send(ctx context.Context, frame broadcast.Frame) error {
	if err := r.travel(ctx); err != nil {
		return err
	}
	if err := r.admit(); err != nil {
		return err
	}
	if err := r.Fencer.Send(ctx, frame); err != nil {
		return err
	}
	return r.travel(ctx)
}

func (r *busRoute) Fence(ctx context.Context, topic string) error {
	if err := r.travel(ctx); err != nil {
		return err
	}
	if err := r.Fencer.Fence(ctx, topic); err != nil {
		return err
	}
	reply := make(chan error, 1)
	r.enqueue(delivery{reply: reply})
	select {
	case err := <-reply:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (r *busRoute) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	r.change(func() { r.receiver = receiver })
	listener, err := r.Fencer.Listen(ctx, topic, r)
	if err != nil {
		return nil, err
	}
	return routeListener{listener, r}, nil
}

type routeListener struct {
	broadcast.Listener
	route *busRoute
}

func (l routeListener) Close(ctx context.Context) error {
	l.route.change(func() { l.route.receiver = nil })
	return l.Listener.Close(ctx)
}

// Frame and Gap take what the network delivers.
func (r *busRoute) Frame(data []byte)     { r.enqueue(delivery{frame: data}) }
func (r *busRoute) Gap(gap broadcast.Gap) { r.enqueue(delivery{gap: gap}) }

func (r *busRoute) enqueue(d delivery) {
	r.change(func() {
		if d.frame == nil && d.reply == nil {
			r.away = d.gap.Open
		}
		if d.frame != nil && r.dropping {
			return
		}
		takes := r.latency + r.delay
		if d.due = time.Now().Add(takes); takes > 0 {
			time.AfterFunc(takes, func() { r.change(func() {}) })
		}
		r.inFlight = append(r.inFlight, d)
	})
}

// change changes the route, and then delivers what is due.
func (r *busRoute) change(do func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	do()
	if r.isCut {
		r.inFlight = slices.DeleteFunc(r.inFlight, func(d delivery) bool {
			if d.reply != nil {
				d.reply <- errBusCut
			}
			return d.reply != nil
		})
		return
	}
	for r.receiver != nil && r.thawed == nil && len(r.inFlight) > 0 && !r.inFlight[0].due.After(time.Now()) {
		switch d := r.inFlight[0]; {
		case d.reply != nil:
			d.reply <- nil
		case d.frame != nil:
			r.receiver.Frame(d.frame)
		default:
			r.receiver.Gap(d.gap)
		}
		r.inFlight = r.inFlight[1:]
	}
}

func (r *busRoute) lag(by time.Duration) { r.change(func() { r.delay = by }) }

// drop loses frames although fences succeed, which breaks the guarantees.
func (r *busRoute) drop(on bool) { r.change(func() { r.dropping = on }) }

// refuse makes the broker refuse frames until accept. The first refusal calls begin.
func (r *busRoute) refuse(begin func() (end func())) { r.change(func() { r.beginRefusal = begin }) }

func (r *busRoute) accept() {
	r.change(func() {
		if r.endRefusal != nil {
			r.endRefusal()
		}
		r.beginRefusal, r.endRefusal = nil, nil
	})
}

func (r *busRoute) admit() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.beginRefusal == nil {
		return nil
	}
	if r.endRefusal == nil {
		r.endRefusal = r.beginRefusal()
	}
	return errBusRefuses
}

// freeze stops all traffic without notice, or lets it go on.
func (r *busRoute) freeze(on bool) {
	r.change(func() {
		switch {
		case on && r.thawed == nil:
			r.thawed = make(chan struct{})
		case !on && r.thawed != nil:
			close(r.thawed)
			r.thawed = nil
		}
	})
}

// loseOlderFrames drops each waiting frame of a publisher that a later frame of it follows. Only the sequence numbers
// reveal that loss. They do so before the reply to any fence, so the guarantees hold.
func (r *busRoute) loseOlderFrames(origin string) {
	r.change(func() {
		followed := false
		for i, d := range slices.Backward(r.inFlight) {
			switch {
			case d.frame == nil:
				followed = false
			case !bytes.Contains(d.frame, []byte(origin)):
			case followed:
				r.inFlight = slices.Delete(r.inFlight, i, i+1)
			default:
				followed = true
			}
		}
	})
}

// cut partitions the node from the broker, which it notices at once.
func (r *busRoute) cut() {
	r.change(func() {
		if !r.isCut && r.receiver != nil {
			r.isCut = true
			r.receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect, Open: true})
		}
	})
}

// mend ends a cut. The broker replays what the node has missed, or reports it as lost.
func (r *busRoute) mend(replays bool) {
	r.change(func() {
		if !r.isCut {
			return
		}
		r.isCut = false
		closing := broadcast.Gap{Reason: broadcast.Resumed}
		if !replays {
			r.inFlight, closing.Reason = nil, broadcast.Trimmed
		}
		if !r.away { // otherwise the network's own gap ends this one
			r.inFlight = append(r.inFlight, delivery{gap: closing})
		}
	})
}
