// This program runs the code of the README's section "A message": see readmeMessage.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"go.opentelemetry.io/otel"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
)

// A handlerWatch closes its channel when the span of the message's handler ends.
type handlerWatch struct {
	*tracetest.SpanRecorder
	ended chan struct{}
}

func (w handlerWatch) OnEnd(span sdktrace.ReadOnlySpan) {
	if span.Name() == "process logins" {
		close(w.ended)
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	options, err := nearcache.ParseURL("redis://127.0.0.1:6379")
	check(err)
	watch := handlerWatch{tracetest.NewSpanRecorder(), make(chan struct{})}
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(watch)))

	// README

	<-watch.ended
	check(bus.Close(ctx))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
