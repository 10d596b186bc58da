package broadcast

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/background"
)

// redisSharded carries frames over the sharded Pub/Sub of a cluster, one channel a topic. Each topic has a Receive of its own, since a
// channel lives on the shard that owns its slot; the subscriptions to one shard share a connection.
type redisSharded struct{ *redisPubSub } // which sends

// NewRedisSharded makes the transport over sharded Pub/Sub (Redis 7, Valkey). It is as [NewRedisPubSub], but each topic lives on
// one shard of a cluster. So the load spreads over the shards, and nothing is passed on between servers. When a topic's slot
// moves to another shard, its subscriptions are down for a moment, as after a lost connection, and that is reported likewise.
//
// For up to a second after Close a goroutine of rueidis's cluster client may sleep on before it ends.
//
// A user with ACLs needs +spublish, +ssubscribe, +sunsubscribe, +ping, +cluster|slots, +cluster|shards and &nearcache:bus:* (the
// prefix).
func NewRedisSharded(options RedisOptions) (Transport, error) {
	return startRedis(options, Capabilities{Signals: true}, func(r *redis) Transport {
		if r.subscriber.Mode() != rueidis.ClientModeCluster {
			return newPubSub(r, true)
		}
		return &redisSharded{newPubSub(r, true)}
	})
}

// shardedListener is one channel.
type shardedListener struct {
	transport *redisSharded
	ctx       context.Context
	stop      context.CancelFunc
	done      chan struct{} // closed when its goroutine has ended

	mu      sync.Mutex // held while the receiver is called
	channel            // under mu
	trouble error
	closed  bool
}

// Listen implements [Transport].
func (t *redisSharded) Listen(ctx context.Context, topic string, receiver Receiver) (Listener, error) {
	l := &shardedListener{transport: t, channel: newChannel(t.prefix+topic, receiver), done: make(chan struct{})}
	l.ctx, l.stop = context.WithCancel(t.ctx)
	t.mu.Lock()
	if t.ctx.Err() != nil {
		t.mu.Unlock()
		l.stop()
		return nil, ErrClosed
	}
	t.running.Go(l.run)
	t.mu.Unlock()
	if err := l.await(ctx, t.ctx, l.why); err != nil {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
		defer cancel()
		_ = l.Close(closing)
		return nil, err
	}
	return l, nil
}

// why returns why the subscription ended last.
func (l *shardedListener) why() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.trouble
}

// run keeps the channel subscribed. Receive returns when the connection is lost, and nil when the slot has moved away.
func (l *shardedListener) run() {
	defer close(l.done)
	client := l.transport.subscriber
	var pause background.Backoff
	for l.ctx.Err() == nil {
		// Both hooks run on the connection's reading goroutine, and the first one before the first message.
		hooked := rueidis.WithOnSubscriptionHook(l.ctx, func(s rueidis.PubSubSubscription) {
			if s.Kind == "ssubscribe" {
				pause.Reset()                              // Receive is running, so nothing else uses it
				l.ifOpen(func() { l.lose(); l.confirm() }) // if Receive has not returned since the last time, something may be missing in between
			}
		})
		err := redisError(client.Receive(hooked, client.B().Ssubscribe().Channel(l.name).Build(), func(m rueidis.PubSubMessage) {
			l.ifOpen(func() { l.receiver.Frame(frameBytes(m.Message)) })
		}))
		if l.ctx.Err() != nil || !l.ifOpen(func() { l.trouble = err; l.lose() }) {
			return
		}
		if errors.Is(err, ErrRejected) {
			l.refuse(err)
		}
		if !pause.Wait(l.ctx) {
			return
		}
	}
}

// ifOpen calls do under the lock unless the listener is closed, and reports whether it did.
func (l *shardedListener) ifOpen(do func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		do()
	}
	return !l.closed
}

// Close implements [Listener].
func (l *shardedListener) Close(ctx context.Context) error {
	l.mu.Lock()
	first := !l.closed
	l.closed = true
	up := l.up()
	l.mu.Unlock()
	if first && up {
		// Ending Receive leaves the subscription on the shared connection, so it is ended here. If that fails the connection
		// is broken, and with it the subscription.
		client := l.transport.subscriber
		_ = client.Do(ctx, client.B().Sunsubscribe().Channel(l.name).Build()).Error()
	}
	l.stop()
	return plumbing.Await(ctx, fmt.Sprintf("broadcast: subscription to %q is still closing", l.name), l.done)
}
