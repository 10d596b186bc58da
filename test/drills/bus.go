package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// busTransports are the Redis transports, by the names of their clients. Each has the topic of that name.
var busTransports = map[string]func(broadcast.RedisOptions) (broadcast.Transport, error){
	"pubsub":  broadcast.NewRedisPubSub,
	"sharded": broadcast.NewRedisSharded,
	"streams": func(o broadcast.RedisOptions) (broadcast.Transport, error) {
		return broadcast.NewRedisStreams(broadcast.RedisStreamsOptions{RedisOptions: o})
	},
}

// Where the sharded transport and the streams are in a cluster.
const (
	shardedChannel = "nearcache:bus:sharded"
	streamsTag     = "{nearcache:bus:}"
)

// silence is how long a bus may go without a message of a node that publishes several a second.
const silence = 1500 * time.Millisecond

// largestMessage is sent in a moment, since the messages of a topic wait for each other.
const largestMessage = 256 << 10

// A station is a bus with a subscription that notes whom it hears.
type station struct {
	*broadcast.Bus
	topic string
	heard sync.Map // by origin, the time.Time at which its latest message was published
}

// openStation returns a station that has to be closed, also with an error, or nil.
func openStation(ctx context.Context, topic string, option rueidis.ClientOption) (*station, error) {
	transport, err := busTransports[topic](broadcast.RedisOptions{Client: option})
	if err != nil {
		return nil, err
	}
	s := &station{topic: topic}
	if s.Bus, err = broadcast.New(broadcast.Options{Transport: transport}); err != nil {
		return nil, err
	}
	_, err = s.Subscribe(ctx, topic, broadcast.Handler{Message: func(_ context.Context, m broadcast.Message) error {
		s.heard.Store(m.Origin, m.Time)
		return nil
	}})
	return s, err
}

func (s *station) publish(ctx context.Context, payload string) error {
	return s.Publish(ctx, broadcast.Message{Topic: s.topic, Payload: []byte(payload[:min(len(payload), largestMessage)])})
}

func (s *station) hears(other *station, within time.Duration) bool {
	at, ok := s.heard.Load(other.Origin())
	return ok && time.Since(at.(time.Time)) < within
}

// openBus opens a bus that is healthy while it exchanges messages with the peer of its topic.
func openBus(ctx context.Context, a *actor) (*subject, error) {
	s, err := openStation(ctx, a.client.name, a.tap.rueidisOption())
	if s == nil {
		return nil, err
	}
	within := silence
	if a.drill.untimed {
		within = patientDeadline
	}
	return &subject{
		put:   func(ctx context.Context, _, value string) error { return s.publish(ctx, value) },
		close: s.Close,
		health: func() error {
			live := s.Live(s.topic)
			peer, ok := a.drill.peers.Load(s.topic)
			switch {
			case !ok:
				return errors.New("no other node could join the topic")
			case !s.hears(peer.(*station), within):
				return fmt.Errorf("messages of another node do not arrive; Live is %v", live)
			case !peer.(*station).hears(s, within):
				return fmt.Errorf("messages do not reach another node; Live is %v", live)
			case !live:
				return errors.New("the topic is not live")
			}
			return nil
		},
	}, err
}

// startPeers replaces the other node of each topic. A new peer knows only the present servers, so a bus that stays behind does not hear it.
func (d *drill) startPeers(ctx context.Context) {
	d.stopPeers()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	d.stopPeers = func() { cancel(); running.Wait() }
	for _, c := range d.clients {
		if busTransports[c.name] != nil {
			running.Go(func() {
				for ctx.Err() == nil {
					d.bePeer(ctx, c.name)
					_ = background.Pause(ctx, writePace)
				}
			})
		}
	}
}

// bePeer publishes until ctx ends, unless it cannot connect. Its failures show in the health of the buses that do not hear it.
func (d *drill) bePeer(ctx context.Context, topic string) {
	s, err := openStation(ctx, topic, (&tap{site: d.site, unhindered: true, dialTimeout: rig.Patience}).rueidisOption())
	if s == nil {
		return
	}
	d.peers.Store(topic, s)
	for err == nil && background.Pause(ctx, writePace) == nil {
		_ = s.publish(ctx, "peer")
	}
	d.peers.Delete(topic)
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeDeadline)
	defer cancel()
	_ = s.Close(closing)
}
