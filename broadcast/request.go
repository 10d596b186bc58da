package broadcast

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

const (
	requestHeader = "nearcache-request"  // the request's ID: "origin/epoch/number"
	replyToHeader = "nearcache-reply-to" // the topic for replies
	replyPrefix   = "nearcache-replies/" // followed by the request's topic, it names the topic for replies
)

// Replies are the result of a [Bus.Request].
type Replies struct {
	// Messages are the replies in order of arrival, at most one from each node.
	Messages []Message
	// Missing are the known subscribers ([Bus.Presence]) that had not replied when the context ended.
	Missing []string
}

// Request publishes a message and collects a reply from every subscriber. That includes this node if its subscription
// has [ReceiveOwn]. Request returns when all known subscribers have replied, or when ctx ends. Missing replies are not
// an error, but ctx must have a deadline or be cancellable.
//
// A bus knows the subscribers only while it subscribes to the topic itself. If it knows none that would reply,
// Request waits until ctx ends. Each reply travels to all nodes that make requests on the topic.
//
// A subscriber also handles a request whose sender has stopped waiting, so limit how many run at once. With
// synchronized clocks, a handler may ignore a request that changes nothing, once its Time is older than half the
// sender's timeout.
//
// The errors are those of [Bus.Publish] and [Bus.Subscribe].
func (b *Bus) Request(ctx context.Context, m Message) (Replies, error) {
	if ctx.Done() == nil {
		return Replies{}, fmt.Errorf("broadcast: Request needs a context that ends: use context.WithTimeout")
	}
	topic := replyPrefix + m.Topic
	value, _ := b.requests.inboxes.LoadOrStore(topic, &inbox{turn: make(chan struct{}, 1)})
	box := value.(*inbox)
	box.users.Add(1)
	defer box.users.Add(-1)
	if err := box.listen(ctx, b, topic); err != nil {
		return Replies{}, err
	}
	g := &gathering{replied: make(map[string]bool), arrived: background.NewSignal()}
	number := b.requests.last.Add(1)
	id := b.options.Origin + "/" + strconv.FormatUint(b.epoch, 36) + "/" + strconv.FormatUint(number, 36)
	b.requests.open.Store(id, g)
	defer b.requests.open.Delete(id)

	headers := make(map[string]string, len(m.Headers)+2)
	maps.Copy(headers, m.Headers)
	headers[requestHeader], headers[replyToHeader] = id, topic
	m.Headers = headers
	expected := b.expected(m.Topic)
	if err := b.Publish(ctx, m); err != nil {
		return Replies{}, err
	}
	for {
		if replies := g.result(expected); len(expected) > 0 && len(replies.Missing) == 0 {
			return replies, nil
		}
		select {
		case <-g.arrived:
		case <-ctx.Done():
			return g.result(expected), nil
		}
	}
}

// Reply answers a message that was sent with [Bus.Request]. Call it from the handler. It does nothing if the message is
// not a request.
func (b *Bus) Reply(ctx context.Context, request Message, reply Message) error {
	id, topic := request.Headers[requestHeader], request.Headers[replyToHeader]
	if id == "" || topic != replyPrefix+request.Topic {
		return nil
	}
	headers := make(map[string]string, len(reply.Headers)+1)
	maps.Copy(headers, reply.Headers)
	headers[requestHeader] = id
	reply.Headers, reply.Topic = headers, topic
	return b.Publish(ctx, reply)
}

// expected returns the known subscribers of a topic. Request returns as soon as all of them have replied.
func (b *Bus) expected(topic string) []string {
	value, ok := b.receivers.Load(topic)
	if !ok {
		return nil
	}
	r := value.(*receiver)
	r.mu.Lock()
	own := r.receiveOwn > 0
	r.mu.Unlock()
	var origins []string
	for _, p := range r.presence() {
		if own || p.Origin != b.options.Origin {
			origins = append(origins, p.Origin)
		}
	}
	return origins
}

// requests holds the Request calls in progress, and the subscriptions that receive their replies.
type requests struct {
	last    atomic.Uint64
	open    sync.Map // request ID → *gathering
	inboxes sync.Map // reply topic → *inbox
}

// inboxBeats is how long a reply topic stays subscribed after its last request, in multiples of Options.Heartbeat.
const inboxBeats = 4 * idleHeartbeats

// An inbox is the subscription to one reply topic. All requests on a topic share it.
type inbox struct {
	users atomic.Int64 // Request calls in progress
	// turn is a lock for the fields below. It is a channel, so that a request can stop waiting when its context ends.
	turn         chan struct{}
	subscription *Subscription
	idle         *time.Timer // calls expire to unsubscribe an unused inbox
}

// listen subscribes to the reply topic if necessary, and restarts the timer that unsubscribes from it.
func (i *inbox) listen(ctx context.Context, b *Bus, topic string) (err error) {
	select {
	case i.turn <- struct{}{}:
		defer func() { <-i.turn }()
	case <-ctx.Done():
		return fmt.Errorf("broadcast: subscribe to %q: %w", topic, background.Cause(ctx))
	}
	linger := inboxBeats * b.options.Heartbeat
	if i.subscription != nil {
		i.idle.Reset(linger)
		return nil
	}
	i.subscription, err = b.Subscribe(ctx, topic, Handler{Message: func(_ context.Context, m Message) error {
		if g, ok := b.requests.open.Load(m.Headers[requestHeader]); ok {
			g.(*gathering).add(m)
		}
		return nil
	}}, ReceiveOwn())
	if err == nil {
		idle := time.AfterFunc(linger, func() { i.expire(linger) })
		i.idle = idle
		context.AfterFunc(i.subscription.ctx, func() { idle.Stop() })
	}
	return err
}

// expire ends the subscription, unless a request still waits for replies.
func (i *inbox) expire(linger time.Duration) {
	i.turn <- struct{}{}
	defer func() { <-i.turn }()
	if i.users.Load() > 0 {
		i.idle.Reset(linger)
	} else if i.subscription != nil {
		_ = i.subscription.Close(context.Background()) // Close ends the subscription even if it fails to unsubscribe
		i.subscription = nil
	}
}

// A gathering collects the replies to one request.
type gathering struct {
	arrived background.Signal

	mu      sync.Mutex
	replied map[string]bool
	replies []Message
}

func (g *gathering) add(m Message) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.replied[m.Origin] {
		return
	}
	g.replied[m.Origin] = true
	g.replies = append(g.replies, m)
	g.arrived.Give()
}

func (g *gathering) result(expected []string) Replies {
	g.mu.Lock()
	defer g.mu.Unlock()
	result := Replies{Messages: slices.Clone(g.replies)}
	for _, origin := range expected {
		if !g.replied[origin] {
			result.Missing = append(result.Missing, origin)
		}
	}
	return result
}
