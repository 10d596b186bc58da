// Command tracing prints the OpenTelemetry trace of one request, which misses the cache and publishes a message.
// It connects to REDIS_ADDR (host:port, or a redis:// or rediss:// URL), or to a local Redis.
// The example "http" sends its traces to a collector.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/telemetry"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()

	// nearcache uses the global provider and propagator. A service passes sdktrace.WithBatcher(exporter) instead.
	recorder := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder)))
	otel.SetTextMapPropagator(propagation.TraceContext{}) // messages carry their trace to other nodes

	options, err := nearcache.ParseURL(redisURL())
	check(err)
	client, err := nearcache.Open(ctx, options)
	check(err)
	defer client.Close(ctx)
	users, err := nearcache.New(client, nearcache.Config[string]{Name: "users", Prefix: "tracing:user:", Load: loadUser})
	check(err)

	// With ProcessAsChild, a handler joins the publisher's trace. Otherwise it starts a linked trace.
	busTelemetry, err := telemetry.New(telemetry.Options{ProcessAsChild: true})
	check(err)
	defer busTelemetry.Close()
	transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: options.Redis, Prefix: "tracing:bus:"})
	check(err)
	bus, err := broadcast.New(broadcast.Options{Transport: transport, Telemetry: busTelemetry})
	check(err)

	// This process receives its own message. In a fleet, each other node adds a span "process logins".
	handled := make(chan struct{}, 1)
	handler := broadcast.Handler{Message: func(context.Context, broadcast.Message) error {
		handled <- struct{}{}
		return nil
	}}
	_, err = bus.Subscribe(ctx, "logins", handler, broadcast.ReceiveOwn())
	check(err)

	// The context links the spans: pass the request's context to each call.
	request, root := otel.Tracer("example").Start(ctx, "POST /login")
	name, err := users.Get(request, "42")
	check(err)
	check(bus.Publish(request, broadcast.Message{Topic: "logins", Payload: []byte(name)}))
	root.End()

	select {
	case <-handled:
	case <-ctx.Done():
		log.Fatal("the message has not arrived")
	}
	check(bus.Close(ctx))              // waits for the handler, and so for the end of its span
	check(users.Invalidate(ctx, "42")) // the next run misses again

	spans := recorder.Ended()
	slices.SortFunc(spans, func(a, b sdktrace.ReadOnlySpan) int { return a.StartTime().Compare(b.StartTime()) })
	printTree(root.(sdktrace.ReadOnlySpan), spans, "")
}

func loadUser(context.Context, string) (string, error) { return "Ada", nil }

// printTree prints a span with its duration, and then its descendants.
func printTree(span sdktrace.ReadOnlySpan, all []sdktrace.ReadOnlySpan, indent string) {
	duration := span.EndTime().Sub(span.StartTime())
	fmt.Printf("%-24s %6.2f ms\n", indent+span.Name(), duration.Seconds()*1000)
	for _, child := range all {
		if child.Parent().SpanID() == span.SpanContext().SpanID() {
			printTree(child, all, indent+"  ")
		}
	}
}

func redisURL() string {
	address := cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379")
	if strings.Contains(address, "://") {
		return address
	}
	return "redis://" + address
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
