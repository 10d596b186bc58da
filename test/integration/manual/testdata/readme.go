// This program runs the blocks of the README's section "A message": see readmeMessage.
package main

import (
	"context"
	"log"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
)

type Config struct{ Version int64 }

var version atomic.Int64

func loadConfig(context.Context) (Config, error) { return Config{version.Load()}, nil }

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	options, err := nearcache.ParseURL("redis://127.0.0.1:6379")
	check(err)

	recorded := tracetest.NewInMemoryExporter()
	otel.GetTracerProvider().(*sdktrace.TracerProvider).RegisterSpanProcessor(sdktrace.NewSimpleSpanProcessor(recorded))

	// README: reloader
	cancel() // a service outlives the context of its start-up

	// The reloader subscribes in the background, so it may miss the first messages.
	version.Store(1)
	for range time.Tick(10 * time.Millisecond) {
		// README: publish

		reloaded, traced := config.Value().Version == 1, linksToPublisher(recorded.GetSpans())
		if reloaded && traced {
			break
		}
	}
	closeCtx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	check(bus.Close(closeCtx))
}

func linksToPublisher(spans tracetest.SpanStubs) bool {
	for _, span := range spans {
		if span.Name == "process config" && len(span.Links) > 0 {
			return true
		}
	}
	return false
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
