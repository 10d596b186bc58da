package broadcast

import (
	"context"
	"errors"
	"sync"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

var errDemoted = errors.New("broadcast: the server has become a replica, which forwards no messages to the primary")

// redisPubSub carries frames over Redis Pub/Sub, one channel a topic. The subscriptions on one server share a connection.
type redisPubSub struct {
	*redis
	sharded bool

	linksMu sync.Mutex
	links   map[*redisServer]link
	changed chan struct{} // closed and renewed when a link changes
}

// A link is the connection for the subscriptions on one server, or why there is none. All fields are nil during the first dial.
type link struct {
	conn    *subscriberConn
	witness *subscriberConn // answers HELLO: conn itself, or another connection in RESP2, where a subscribed one refuses
	trouble error
}

// hello asks for the server's role, which needs no permission.
func (l link) hello() awaitReply {
	if l.conn.resp3 {
		return l.witness.send("HELLO", "3")
	}
	return l.witness.send("HELLO", "2")
}

// NewRedisPubSub returns a transport on Redis Pub/Sub, which is the usual choice. It delivers at most once and in
// order. It has no replay, so a node that was disconnected gets a gap. A frame takes one round trip to publish, and
// about as long again to arrive.
//
// The servers of a cluster forward PUBLISH to each other, and may silently lose a message. Sequence numbers and
// heartbeats detect that loss, and [NewRedisSharded] avoids it.
//
// [Subscription.Fence] takes one round trip. It fails with [ErrNoFence] on a cluster and on Dragonfly. It does not hold
// behind a proxy that confirms a repeated SUBSCRIBE itself: use [NewRedisStreams] there.
//
// It connects at once: see RedisOptions.StartWithoutRedis.
//
// A user with ACLs needs +publish, +subscribe, +unsubscribe, +ping, +role and &nearcache:bus:* (the prefix).
// RedisOptions.Client lists what a cluster and sentinels add.
func NewRedisPubSub(options RedisOptions) (Transport, error) {
	return startRedis(options, Capabilities{}, func(r *redis) (Transport, error) { return newPubSub(r, false), nil })
}

// NewRedisSharded returns a transport on sharded Pub/Sub (Redis 7, Valkey). It works like [NewRedisPubSub], but each
// topic lives on one shard of a cluster. So the load spreads over the shards, and servers forward nothing. When a
// topic's slot moves, its subscribers get a short gap, as after a disconnect. [Subscription.Fence] works on a cluster
// too.
//
// A user with ACLs needs +spublish, +ssubscribe, +sunsubscribe, +ping, +role and &nearcache:bus:* (the prefix).
// RedisOptions.Client lists what a cluster and sentinels add.
func NewRedisSharded(options RedisOptions) (Transport, error) {
	return startRedis(options, Capabilities{Signals: true}, func(r *redis) (Transport, error) { return newPubSub(r, true), nil })
}

func newPubSub(r *redis, sharded bool) *redisPubSub {
	r.capabilities.Signals = sharded || r.router.kind != topology.Cluster
	return &redisPubSub{redis: r, sharded: sharded, links: make(map[*redisServer]link), changed: make(chan struct{})}
}

// serverOf returns the server for a channel.
func (t *redisPubSub) serverOf(channel string) (*redisServer, error) {
	if t.sharded {
		return t.router.owner(tracking.Slot(channel))
	}
	return t.router.anyPrimary()
}

// Send implements [Transport].
func (t *redisPubSub) Send(ctx context.Context, frame Frame) error {
	// The data is copied, since rueidis may still hold the command after ctx has ended.
	channel, data, verb := t.prefix+frame.Topic, string(frame.Data), "PUBLISH"
	if t.sharded {
		verb = "SPUBLISH"
	}
	server, err := t.serverOf(channel)
	if err != nil {
		return err
	}
	// A replica accepts the message too, but tells only its own subscribers.
	err = server.Client().Do(conn.FromPrimary(ctx), t.router.builder.Arbitrary(verb).Args(channel, data).Build()).Error()
	t.router.observe(server, err)
	return t.published(frame, err)
}

// linkTo returns the link to a server, and a channel that is closed when it may have changed. The first call starts to connect.
func (t *redisPubSub) linkTo(server *redisServer) (link, <-chan struct{}) {
	t.linksMu.Lock()
	defer t.linksMu.Unlock()
	if _, started := t.links[server]; !started && t.running.Go(func() { t.keepLink(server) }) {
		t.links[server] = link{}
	}
	return t.links[server], t.changed
}

func (t *redisPubSub) changeLinks(change func()) {
	t.linksMu.Lock()
	defer t.linksMu.Unlock()
	change()
	close(t.changed)
	t.changed = make(chan struct{})
}

// keepLink reconnects to a server until it is retired.
func (t *redisPubSub) keepLink(server *redisServer) {
	defer t.changeLinks(func() { delete(t.links, server) })
	for pause := new(background.Backoff); ; {
		c, err := openSubscriber(server, t.router.option)
		if err == nil {
			err = t.watch(server, c, pause.Reset)
			c.close(err)
		}
		t.router.observe(server, err)
		t.changeLinks(func() { t.links[server] = link{trouble: err} })
		if !pause.Wait(server.ctx) {
			return
		}
	}
}

// watch offers a connection to the listeners, and sends heartbeats until it ends or its server is no primary. It calls up after each one.
func (t *redisPubSub) watch(server *redisServer, c *subscriberConn, up func()) (err error) {
	witness := c
	if !c.resp3 {
		if witness, err = openSubscriber(server, t.router.option); err != nil {
			return err
		}
		defer witness.close(nil)
	}
	l := link{conn: c, witness: witness}
	t.changeLinks(func() { t.links[server] = l })
	for background.Pause(c.ctx, heartbeatInterval(t.router.option)) == nil {
		// Any reply shows that a connection works, also an error reply.
		hello, _ := l.hello()(c.ctx)
		if witness != c {
			_, _ = c.do(c.ctx, "PING")
		}
		if witness.ctx.Err() != nil {
			return background.Cause(witness.ctx)
		}
		if isReplica(hello) {
			server.Lost(true)
			return errDemoted
		}
		up()
	}
	return background.Cause(c.ctx)
}
