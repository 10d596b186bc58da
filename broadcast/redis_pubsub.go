package broadcast

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// redisPubSub carries frames over Redis Pub/Sub, one channel a topic. All subscriptions live on one connection that this
// transport holds by itself, because rueidis's Receive resubscribes after a lost connection without telling.
type redisPubSub struct {
	*redis
	sharded bool // the same with other commands
	start   sync.Once

	// Under mu, which is held for reading while a receiver is called: closing a listener waits for that.
	listeners map[string]*pubSubListener
	link      rueidis.DedicatedClient // nil while the connection is down
	trouble   error                   // why it is down
}

// NewRedisPubSub makes the transport over Redis Pub/Sub, the default one: at most once, in order, no replay. What is published
// while a node's connection is down is lost to it, and reported. A frame takes one round trip to publish, and about as long again
// to arrive.
//
// On a cluster the servers pass PUBLISH on to each other, and may lose it without notice. Sequence numbers and heartbeats find
// that. [NewRedisSharded] avoids it.
//
// It connects at once and fails if it cannot, unless RedisOptions.StartWithoutRedis is set. A user with ACLs needs +publish,
// +subscribe, +unsubscribe, +ping and &nearcache:bus:* (the prefix).
func NewRedisPubSub(options RedisOptions) (Transport, error) {
	return startRedis(options, Capabilities{}, func(r *redis) Transport { return newPubSub(r, false) })
}

func newPubSub(r *redis, sharded bool) *redisPubSub {
	r.capabilities.Signals = sharded || r.subscriber.Mode() != rueidis.ClientModeCluster
	return &redisPubSub{redis: r, sharded: sharded, listeners: make(map[string]*pubSubListener)}
}

// Send implements [Transport].
func (t *redisPubSub) Send(ctx context.Context, frame Frame) error {
	// The data is copied, since rueidis may still hold the command after ctx has ended.
	channel, data := t.prefix+frame.Topic, string(frame.Data)
	command := t.publisher.B().Publish().Channel(channel).Message(data).Build()
	if t.sharded {
		command = t.publisher.B().Spublish().Channel(channel).Message(data).Build()
	}
	if t.guard == nil {
		return t.published(frame, t.publisher.Do(ctx, command).Error())
	}
	sent := time.Now()
	answers := t.publisher.DoMulti(ctx, command, askRole(t.publisher))
	if err := answers[0].Error(); err != nil {
		return t.published(frame, err)
	}
	return t.check(sent, answers[1])
}

func (t *redisPubSub) subscription(b rueidis.Builder, channels ...string) rueidis.Completed {
	if t.sharded {
		return b.Ssubscribe().Channel(channels...).Build()
	}
	return b.Subscribe().Channel(channels...).Build()
}

// pubSubListener is one channel.
type pubSubListener struct {
	transport *redisPubSub
	channel   // of the reading goroutine and serve, which take turns
}

// Listen implements [Transport].
func (t *redisPubSub) Listen(ctx context.Context, topic string, receiver Receiver) (Listener, error) {
	l := &pubSubListener{transport: t, channel: newChannel(t.prefix+topic, receiver)}
	t.mu.Lock()
	if t.ctx.Err() != nil {
		t.mu.Unlock()
		return nil, ErrClosed
	}
	t.listeners[l.name] = l
	t.start.Do(func() { t.running.Go(t.run) })
	t.mu.Unlock()
	err := t.subscribe(ctx, l)
	if err == nil {
		err = l.await(ctx, t.ctx, t.why)
	}
	if err != nil {
		t.forget(l)
		return nil, err
	}
	return l, nil
}

// why returns what keeps the connection down.
func (t *redisPubSub) why() error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.trouble
}

// subscribe asks for a channel on the link, if there is one. If the link is lost meanwhile, nothing has to be done: the next one
// subscribes to every listener. subscribe fails only if the server refuses for good.
func (t *redisPubSub) subscribe(ctx context.Context, l *pubSubListener) error {
	var pause background.Backoff
	for {
		t.mu.RLock()
		link := t.link
		t.mu.RUnlock()
		if link == nil {
			return nil
		}
		err := link.Do(ctx, t.subscription(link.B(), l.name)).Error()
		if !reply.IsError(err) {
			return nil
		}
		if err := redisError(err); errors.Is(err, ErrRejected) || !pause.Wait(ctx) {
			return err
		}
	}
}

// forget removes a listener; its receiver is not called any more. It returns the link to unsubscribe on, if there is one.
func (t *redisPubSub) forget(l *pubSubListener) rueidis.DedicatedClient {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listeners[l.name] != l {
		return nil
	}
	delete(t.listeners, l.name)
	return t.link
}

// Close implements [Listener].
func (l *pubSubListener) Close(ctx context.Context) error {
	if link := l.transport.forget(l); link != nil {
		// If this fails the connection is broken, and with it the subscription.
		command := link.B().Unsubscribe().Channel(l.name).Build()
		if l.transport.sharded {
			command = link.B().Sunsubscribe().Channel(l.name).Build()
		}
		_ = link.Do(ctx, command).Error()
	}
	return nil
}

// run keeps the subscribing connection up.
func (t *redisPubSub) run() {
	var pause background.Backoff
	for t.ctx.Err() == nil {
		err := t.serve(pause.Reset)
		t.mu.Lock()
		t.trouble = err
		t.mu.Unlock()
		if !pause.Wait(t.ctx) {
			return
		}
	}
}

// serve holds one connection until it is lost. It calls up when everything is subscribed.
func (t *redisPubSub) serve(up func()) error {
	link, release := t.subscriber.Dedicate()
	defer release()
	lost := link.SetPubSubHooks(rueidis.PubSubHooks{OnMessage: t.message, OnSubscription: t.confirm})
	t.mu.Lock()
	t.link = link
	channels := slices.Collect(maps.Keys(t.listeners))
	t.mu.Unlock()

	refused, err := t.subscribeAll(link, channels)
	if err == nil {
		up()
	}
	for err == nil && len(refused) > 0 { // an operator may grant the permission
		ctx, cancel := context.WithTimeout(t.ctx, roleInterval*3/2)
		if err = t.watch(ctx, link, lost); err == nil {
			refused, err = t.subscribeAll(link, refused)
		}
		cancel()
	}
	if err == nil {
		err = t.watch(t.ctx, link, lost)
	}
	t.mu.Lock()
	t.link = nil
	t.mu.Unlock()
	link.Close()
	for range lost { // once it is closed the hooks are not called any more
	}
	if t.ctx.Err() == nil {
		t.mu.RLock()
		defer t.mu.RUnlock()
		for _, l := range t.listeners {
			l.lose()
		}
	}
	return err
}

// subscribeAll subscribes to channels and returns those that the server refuses. One refused channel fails the whole command, so
// they are then tried one by one.
func (t *redisPubSub) subscribeAll(link rueidis.DedicatedClient, channels []string) (refused []string, err error) {
	if len(channels) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(t.ctx, sendTimeout)
	defer cancel()
	if err = redisError(link.Do(ctx, t.subscription(link.B(), channels...)).Error()); !errors.Is(err, ErrRejected) {
		return nil, err
	}
	if len(channels) == 1 {
		t.mu.RLock()
		defer t.mu.RUnlock()
		if l := t.listeners[channels[0]]; l != nil {
			l.refuse(err)
			return channels, nil
		}
		return nil, nil
	}
	for one := range slices.Chunk(channels, 1) {
		if one, err = t.subscribeAll(link, one); err != nil {
			return nil, err
		}
		refused = append(refused, one...)
	}
	return refused, nil
}

// message is called on the connection's reading goroutine.
func (t *redisPubSub) message(m rueidis.PubSubMessage) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if l := t.listeners[m.Channel]; l != nil {
		l.receiver.Frame(frameBytes(m.Message))
	}
}

// confirm is called on the connection's reading goroutine, in order with messages.
func (t *redisPubSub) confirm(s rueidis.PubSubSubscription) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if l := t.listeners[s.Channel]; l != nil && (s.Kind == "subscribe" || s.Kind == "ssubscribe") {
		l.confirm()
	}
}

// Close implements [Transport].
func (t *redisPubSub) Close(ctx context.Context) error {
	t.mu.Lock()
	clear(t.listeners)
	t.mu.Unlock()
	return t.redis.Close(ctx)
}
