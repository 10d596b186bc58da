package main

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/gossip"
	"github.com/go-nearcache/nearcache/broadcast/kafka"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
)

var transportNames = []string{
	"memory", "pubsub", "sharded", "streams", "kafka", "rabbitmq", "nats", "jetstream", "gossip",
}

// brokerAddress returns the address of a transport's broker, from the environment or on this machine.
func brokerAddress(transport string) string {
	switch transport {
	case "pubsub", "sharded", "streams":
		return cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379")
	case "kafka":
		return cmp.Or(os.Getenv("KAFKA_BROKERS"), "127.0.0.1:9092")
	case "rabbitmq":
		return cmp.Or(os.Getenv("AMQP_URL"), "amqp://guest:guest@127.0.0.1:5672/")
	case "nats", "jetstream":
		return cmp.Or(os.Getenv("NATS_URL"), "nats://127.0.0.1:4222")
	}
	return ""
}

// A broker connects nodes over one kind of transport.
type broker struct {
	transport string
	address   string
	network   *broadcast.Network // for memory
	seeds     []string           // for gossip: the nodes so far
}

func newBroker(transport, address string) *broker {
	return &broker{transport: transport, address: address, network: broadcast.NewNetwork(broadcast.NetworkOptions{})}
}

// connect returns the transport of one more node. A service needs one of these cases, and no wire.
func (b *broker) connect(w *wire) (broadcast.Transport, error) {
	switch b.transport {
	case "memory":
		return b.network.Transport(), nil
	case "pubsub", "sharded", "streams":
		return b.connectRedis(w)
	case "kafka":
		return kafka.New(kafka.Options{
			Brokers: strings.Split(b.address, ","),
			Client:  []kgo.Opt{kgo.Dialer(w.DialContext)},
		})
	case "rabbitmq":
		options := rabbitmq.Options{URLs: []string{b.address}, Config: amqp.Config{Dial: w.dialAMQP}}
		return rabbitmq.NewFanout(rabbitmq.FanoutOptions{Options: options})
	case "nats", "jetstream":
		options := natsbus.Options{URLs: []string{b.address}, Client: []nats.Option{nats.SetCustomDialer(w)}}
		if b.transport == "jetstream" {
			return natsbus.NewJetStream(natsbus.JetStreamOptions{Options: options})
		}
		return natsbus.New(options)
	case "gossip":
		transport, err := gossip.New(gossip.Options{Bind: "127.0.0.1:0", Seeds: slices.Clone(b.seeds)})
		if err != nil {
			return nil, err
		}
		b.seeds = append(b.seeds, transport.Addr())
		return transport, nil
	}
	return nil, fmt.Errorf("there is no transport %q: choose from %s", b.transport, strings.Join(transportNames, ", "))
}

func (b *broker) connectRedis(w *wire) (broadcast.Transport, error) {
	server, err := nearcache.ParseURL(redisURL(b.address))
	if err != nil {
		return nil, err
	}
	options := broadcast.RedisOptions{Client: server.Redis}
	options.Client.DialCtxFn = w.dialRedis
	switch b.transport {
	case "sharded":
		return broadcast.NewRedisSharded(options)
	case "streams":
		return broadcast.NewRedisStreams(broadcast.RedisStreamsOptions{RedisOptions: options})
	}
	return broadcast.NewRedisPubSub(options)
}

// redisURL accepts "host:port" in place of a URL.
func redisURL(address string) string {
	if strings.Contains(address, "://") {
		return address
	}
	return "redis://" + address
}
