package main

import (
	"context"
	"errors"
	"sync"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"go.opentelemetry.io/otel/propagation"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/telemetry"
)

// A busLibrary is a contender of the suite bus.
type busLibrary struct {
	id, name string
	open     func(address, topic string) (busNode, error)
}

var (
	plainBus    = busLibrary{"bus", "the bus", openPlainBus}
	tracedBus   = busLibrary{"sdk", "the bus with the OpenTelemetry SDK", openTracedBus}
	bareRueidis = busLibrary{"rueidis", "bare rueidis", openRueidisPubSub}
	bareGoRedis = busLibrary{"goredis", "bare go-redis", openGoRedisPubSub}
	safeRueidis = busLibrary{"role", "rueidis with ROLE and a cancelable context", openSafePubSub}

	busLibraries = []busLibrary{plainBus, bareRueidis, safeRueidis, bareGoRedis, tracedBus}
)

// A busNode is one client on one topic, with its library's defaults.
type busNode interface {
	publish(ctx context.Context, payload []byte) error
	// subscribe returns once Redis has confirmed the subscription. handle gets the size of each payload.
	subscribe(ctx context.Context, handle func(bytes int)) error
	close()
}

type nearPubSub struct {
	bus   *broadcast.Bus
	topic string
}

func openPlainBus(address, topic string) (busNode, error) { return openNearPubSub(address, topic, nil) }

func openTracedBus(address, topic string) (busNode, error) {
	recorder, err := busTelemetry()
	if err != nil {
		return nil, err
	}
	return openNearPubSub(address, topic, recorder)
}

// busTelemetry records all spans and metrics, and exports them nowhere. It lasts until the process ends.
var busTelemetry = sync.OnceValues(func() (*telemetry.Telemetry, error) {
	return telemetry.New(telemetry.Options{
		Propagator:     propagation.TraceContext{},
		TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithBatcher(tracetest.NewNoopExporter())),
		MeterProvider:  sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader())),
	})
})

func openNearPubSub(address, topic string, recorder *telemetry.Telemetry) (busNode, error) {
	option := rueidis.ClientOption{InitAddress: []string{address}}
	transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: option})
	if err != nil {
		return nil, err
	}
	bus, err := broadcast.New(broadcast.Options{Transport: transport, Telemetry: recorder})
	return nearPubSub{bus, topic}, err
}

func (n nearPubSub) publish(ctx context.Context, payload []byte) error {
	return n.bus.Publish(ctx, broadcast.Message{Topic: n.topic, Payload: payload})
}

func (n nearPubSub) subscribe(ctx context.Context, handle func(int)) error {
	_, err := n.bus.Subscribe(ctx, n.topic, broadcast.Handler{Message: func(_ context.Context, m broadcast.Message) error {
		handle(len(m.Payload))
		return nil
	}})
	return err
}

func (n nearPubSub) close() { _ = n.bus.Close(context.Background()) }

type rueidisPubSub struct {
	client  rueidis.Client
	channel string
}

func openRueidisPubSub(address, channel string) (busNode, error) {
	client, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{address}, DisableCache: true})
	return rueidisPubSub{client, channel}, err
}

func (n rueidisPubSub) publish(ctx context.Context, payload []byte) error {
	return n.client.Do(ctx, n.command(payload)).Error()
}

func (n rueidisPubSub) command(payload []byte) rueidis.Completed {
	return n.client.B().Publish().Channel(n.channel).Message(rueidis.BinaryString(payload)).Build()
}

func (n rueidisPubSub) subscribe(ctx context.Context, handle func(int)) error {
	confirmed, ended := make(chan struct{}, 1), make(chan error, 1)
	ctx = rueidis.WithOnSubscriptionHook(context.WithoutCancel(ctx), func(rueidis.PubSubSubscription) { wake(confirmed) })
	go func() {
		command := n.client.B().Subscribe().Channel(n.channel).Build()
		ended <- n.client.Receive(ctx, command, func(m rueidis.PubSubMessage) { handle(len(m.Message)) })
	}()
	select {
	case <-confirmed:
		return nil
	case err := <-ended:
		return errors.Join(errors.New("the subscription has ended"), err)
	}
}

func (n rueidisPubSub) close() { n.client.Close() }

// A safePubSub asks of rueidis what the bus does for each frame. It is the bus's floor with one publisher.
type safePubSub struct{ rueidisPubSub }

func openSafePubSub(address, channel string) (busNode, error) {
	node, err := openRueidisPubSub(address, channel)
	return safePubSub{node.(rueidisPubSub)}, err
}

func (n safePubSub) publish(ctx context.Context, payload []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies := n.client.DoMulti(ctx, n.client.B().Role().Build(), n.command(payload))
	return errors.Join(replies[0].Error(), replies[1].Error())
}

type goRedisPubSub struct {
	client       *redis.Client
	subscription *redis.PubSub
	channel      string
}

func openGoRedisPubSub(address, channel string) (busNode, error) {
	client := redis.NewClient(&redis.Options{Addr: address})
	return goRedisPubSub{client, client.Subscribe(context.Background()), channel}, nil
}

func (n goRedisPubSub) publish(ctx context.Context, payload []byte) error {
	return n.client.Publish(ctx, n.channel, payload).Err()
}

func (n goRedisPubSub) subscribe(ctx context.Context, handle func(int)) error {
	if err := n.subscription.Subscribe(ctx, n.channel); err != nil {
		return err
	}
	if _, err := n.subscription.Receive(ctx); err != nil {
		return err
	}
	go func() {
		for m := range n.subscription.Channel() {
			handle(len(m.Payload))
		}
	}()
	return nil
}

func (n goRedisPubSub) close() {
	_ = n.subscription.Close()
	_ = n.client.Close()
}
