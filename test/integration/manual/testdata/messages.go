// This file declares the names that docs/messages.md uses, and runs the page's functions on two nodes. It compiles only
// after TestPrograms has appended the page's Go blocks.
package main

import (
	"context"
	"errors"
	"log"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/gossip"
	"github.com/go-nearcache/nearcache/broadcast/kafka"
	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
	"github.com/go-nearcache/nearcache/telemetry"
)

type Settings struct{ RateLimit int64 }

var storedLimit atomic.Int64

func loadSettings(context.Context) (Settings, error) { return Settings{storedLimit.Load()}, nil }

type node struct {
	client *nearcache.Client
	bus    *broadcast.Bus
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	setUpTracing(sdktrace.NewTracerProvider())
	a, b := openNode(ctx), openNode(ctx)

	current := must(followSettings(ctx, b.bus))
	for _, limit := range []int64{50, 25} { // the reload after subscribing can find only one of them
		storedLimit.Store(limit)
		check(announce(ctx, a.bus))
		await(ctx, "the reload", func() bool { return current.Value().RateLimit == limit })
	}

	check(serveVersion(ctx, a.bus, "v1"))
	check(serveVersion(ctx, b.bus, "v2"))
	await(ctx, "the reply", func() bool {
		replies := must(askVersions(ctx, a.bus)).Messages
		return len(replies) == 1 && string(replies[0].Payload) == "v2"
	})

	traced, span := otel.Tracer("manual").Start(ctx, "request")
	var sameTrace atomic.Bool
	must(b.bus.Subscribe(ctx, "traced", broadcast.Handler{Message: func(ctx context.Context, _ broadcast.Message) error {
		sameTrace.Store(trace.SpanContextFromContext(ctx).TraceID() == span.SpanContext().TraceID())
		return nil
	}}))
	check(a.bus.Publish(traced, broadcast.Message{Topic: "traced"}))
	await(ctx, "a handler in the publisher's trace", sameTrace.Load)

	cancel()
	check(shutDown(a.bus, a.client))
	check(shutDown(b.bus, b.client))
}

func openNode(ctx context.Context) node {
	options := must(nearcache.ParseURL("redis://127.0.0.1:6379"))
	options.Prefixes = []string{"settings:"}
	client := must(nearcache.Open(ctx, options))
	transport := must(broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: options.Redis}))
	return node{client, must(broadcast.New(broadcast.Options{Transport: transport, Telemetry: must(oneTrace())}))}
}

func await(ctx context.Context, what string, condition func() bool) {
	for !condition() {
		select {
		case <-time.After(time.Millisecond):
		case <-ctx.Done():
			log.Fatal("timed out waiting for ", what)
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
